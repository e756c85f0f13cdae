// SPDX-License-Identifier: Apache-2.0

// Writes the records that tests/clients/tests/clients/legacy_clients.rs describes with Sarama, and reads them in a group if the
// version is 0.11 or later.
//
// usage: sarama BOOTSTRAP VERSION NAME CODEC...
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
)

const records = 100

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func value(number int) string {
	if number%10 == 7 {
		return ""
	}
	return strings.Repeat(fmt.Sprint("value-", number), 3*number+1)
}

func write(brokers []string, version sarama.KafkaVersion, topic, codec string) {
	config := sarama.NewConfig()
	config.Version = version
	config.Producer.Return.Successes = true
	check(config.Producer.Compression.UnmarshalText([]byte(codec)))
	producer, err := sarama.NewSyncProducer(brokers, config)
	check(err)
	var messages []*sarama.ProducerMessage
	for number := range records {
		message := &sarama.ProducerMessage{Topic: topic, Timestamp: time.UnixMilli(int64(1_700_000_000_000 + number*37%100))}
		if number%10 != 3 {
			message.Key = sarama.StringEncoder(fmt.Sprint("key-", number))
		}
		if value(number) != "" {
			message.Value = sarama.StringEncoder(value(number))
		}
		messages = append(messages, message)
	}
	check(producer.SendMessages(messages))
	check(producer.Close())
}

// A reader ends its session once it has seen all records.
type reader struct {
	missing atomic.Int64
	stop    func()
}

func (*reader) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*reader) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (r *reader) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		if string(message.Value) != value(int(message.Offset)) {
			log.Fatalf("unexpected value at offset %d of %s", message.Offset, message.Topic)
		}
		session.MarkMessage(message, "")
		if r.missing.Add(-1) == 0 {
			r.stop()
		}
	}
	return nil
}

func read(brokers []string, version sarama.KafkaVersion, name string, topics []string) {
	config := sarama.NewConfig()
	config.Version = version
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(brokers, name, config)
	check(err)
	ctx, stop := context.WithCancel(context.Background())
	handler := &reader{stop: stop}
	handler.missing.Store(int64(records * len(topics)))
	check(group.Consume(ctx, topics, handler))
	check(group.Close())
}

func main() {
	brokers, name := strings.Split(os.Args[1], ","), os.Args[3]
	version, err := sarama.ParseKafkaVersion(os.Args[2])
	check(err)
	var topics []string
	for _, codec := range os.Args[4:] {
		topics = append(topics, name+"-"+codec)
		write(brokers, version, name+"-"+codec, codec)
	}
	if version.IsAtLeast(sarama.V0_11_0_0) {
		read(brokers, version, name, topics)
	}
}
