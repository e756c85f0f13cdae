// SPDX-License-Identifier: Apache-2.0

// Transfers money between accounts with franz-go, which uses the transactions of KIP-890. tests/clients/src/bin/transfers.rs
// describes the records, the offsets and the output.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

const (
	accounts = 12
	// One in so many transactions is aborted after its first record.
	aborted = 5
	group   = "transfers"
	backoff = 20 * time.Millisecond
	// Of each step, which includes the restart of a killed broker.
	timeout = 2 * time.Minute
)

type writer struct {
	client          *kgo.Client
	transactionalID string
	topic           string
	partitions      int
	number          int32
}

func main() {
	if len(os.Args) != 6 {
		fmt.Fprintln(os.Stderr, "usage: transfers BOOTSTRAP TOPIC PARTITIONS WRITER TRANSACTION_TIMEOUT_MS")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(1)
	}
}

func run(bootstrap, topic string, texts []string) error {
	var numbers [3]int
	for i, text := range texts {
		number, err := strconv.Atoi(text)
		if err != nil {
			return err
		}
		numbers[i] = number
	}
	// Later versions name topics by their ids, which this program does not know.
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9)
	versions.SetMaxKeyVersion(int16(kmsg.TxnOffsetCommit), 5)
	w := writer{transactionalID: "transfers-" + texts[1], topic: topic, partitions: numbers[0], number: int32(numbers[1])}
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.MaxVersions(versions),
		kgo.TransactionalID(w.transactionalID), kgo.TransactionTimeout(time.Duration(numbers[2])*time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RetryTimeout(timeout))
	if err != nil {
		return err
	}
	defer client.Close()
	w.client = client
	return w.transferForever()
}

// initialize fences the predecessor. franz-go leaves the retry to its caller if a killed broker does not respond.
func (w *writer) initialize() error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(backoff) {
		_, _, err := w.client.ProducerID(context.Background())
		var response *kerr.Error
		if err == nil || errors.As(err, &response) || time.Now().After(deadline) {
			return err
		}
	}
}

func (w *writer) transferForever() error {
	if err := w.initialize(); err != nil {
		return fmt.Errorf("InitProducerId: %w", err)
	}
	next, err := w.next()
	if err != nil {
		return err
	}
	fmt.Println("continuing at", next)
	for attempt := 1; ; attempt++ {
		isAborted := attempt%aborted == 0
		err := w.transfer(next, isAborted)
		if err == nil && !isAborted {
			fmt.Println("committed", next)
			next++
			continue
		}
		if isFenced(err) {
			// The client would abort without an error, and fail again.
			return fmt.Errorf("transfer %d: %w", next, err)
		}
		if err != nil {
			fmt.Printf("aborting %d: %v\n", next, err)
		}
		if err := w.abort(); err != nil {
			return fmt.Errorf("aborting transfer %d: %w", next, err)
		}
		// The outcome of a commit may be unknown.
		if next, err = w.next(); err != nil {
			return err
		}
	}
}

// next returns the number of the next transfer.
func (w *writer) next() (int, error) {
	partition := kmsg.NewOffsetFetchRequestTopic()
	partition.Topic, partition.Partitions = w.topic, []int32{w.number}
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group, request.RequireStable, request.Topics = group, true, []kmsg.OffsetFetchRequestTopic{partition}
	for deadline := time.Now().Add(timeout); ; time.Sleep(backoff) {
		response, err := request.RequestWith(context.Background(), w.client)
		if err == nil {
			err = kerr.ErrorForCode(response.ErrorCode)
		}
		if err == nil {
			found := response.Topics[0].Partitions[0]
			if err = kerr.ErrorForCode(found.ErrorCode); err == nil {
				return int(max(found.Offset, 0)), nil
			}
		}
		if time.Now().After(deadline) {
			return 0, fmt.Errorf("fetching the committed offset: %w", err)
		}
	}
}

func (w *writer) send(number, account, amount int) error {
	record := &kgo.Record{
		Topic:     w.topic,
		Partition: int32(account % w.partitions),
		Key:       fmt.Appendf(nil, "account-%d", account),
		Value:     fmt.Appendf(nil, "%d %d %d", w.number, number, amount),
	}
	return w.client.ProduceSync(context.Background(), record).FirstErr()
}

// transfer commits one transfer, or leaves half of it in an open transaction.
func (w *writer) transfer(number int, isAborted bool) error {
	from := number % accounts
	to := (from + 1 + number/accounts%(accounts-1)) % accounts
	amount := number%100 + 1
	if err := w.client.BeginTransaction(); err != nil {
		return err
	}
	if err := w.send(number, from, -amount); err != nil || isAborted {
		return err
	}
	if err := w.send(number, to, amount); err != nil {
		return err
	}
	if err := w.commitOffset(number + 1); err != nil {
		return fmt.Errorf("TxnOffsetCommit: %w", err)
	}
	return w.client.EndTransaction(context.Background(), kgo.TryCommit)
}

// commitOffset commits an offset in the transaction, without a member of the group.
func (w *writer) commitOffset(offset int) error {
	id, epoch, err := w.client.ProducerID(context.Background())
	if err != nil {
		return err
	}
	partition := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	partition.Partition, partition.Offset = w.number, int64(offset)
	topic := kmsg.NewTxnOffsetCommitRequestTopic()
	topic.Topic, topic.Partitions = w.topic, []kmsg.TxnOffsetCommitRequestTopicPartition{partition}
	request := kmsg.NewPtrTxnOffsetCommitRequest()
	request.TransactionalID, request.Group = w.transactionalID, group
	request.ProducerID, request.ProducerEpoch = id, epoch
	request.Topics = []kmsg.TxnOffsetCommitRequestTopic{topic}
	for deadline := time.Now().Add(timeout); ; time.Sleep(backoff) {
		response, err := request.RequestWith(context.Background(), w.client)
		if err != nil {
			return err
		}
		err = kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
		if err == nil || !kerr.IsRetriable(err) || time.Now().After(deadline) {
			return err
		}
	}
}

// abort ends the transaction. An error means that a successor has the transactional id, or that no broker answers.
func (w *writer) abort() error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(backoff) {
		err := w.client.EndTransaction(context.Background(), kgo.TryAbort)
		if err == nil || isFenced(err) || time.Now().After(deadline) {
			return err
		}
	}
}

// isFenced reports errors that the client does not recover from. A commit gets INVALID_TXN_STATE if a successor has aborted the
// transaction, but not begun one yet.
func isFenced(err error) bool {
	return errors.Is(err, kerr.ProducerFenced) || errors.Is(err, kerr.InvalidProducerEpoch) ||
		errors.Is(err, kerr.InvalidTxnState)
}
