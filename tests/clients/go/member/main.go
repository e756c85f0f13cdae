// SPDX-License-Identifier: Apache-2.0

// A member of a consumer group (KIP-848) on franz-go, which reads, commits, and prints the events of Kafka's
// VerifiableConsumer. It leaves at the end of its input.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const commitTimeout = time.Minute

type object = map[string]any

func printEvent(event object) {
	event["timestamp"] = time.Now().UnixMilli()
	if err := json.NewEncoder(os.Stdout).Encode(event); err != nil {
		log.Fatal(err)
	}
}

func printPartitions(name string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		var list []object
		for topic, partitions := range topics {
			for _, partition := range partitions {
				list = append(list, object{"topic": topic, "partition": partition})
			}
		}
		printEvent(object{"name": name, "partitions": list})
	}
}

func commit(client *kgo.Client, fetches kgo.Fetches) {
	var list []object
	fetches.EachPartition(func(read kgo.FetchTopicPartition) {
		if len(read.Records) > 0 {
			first, last := read.Records[0].Offset, read.Records[len(read.Records)-1].Offset
			list = append(list, object{
				"topic": read.Topic, "partition": read.Partition, "minOffset": first, "maxOffset": last, "offset": last + 1,
			})
		}
	})
	printEvent(object{"name": "records_consumed", "partitions": list})
	ctx, cancel := context.WithTimeout(context.Background(), commitTimeout)
	defer cancel()
	err := client.CommitRecords(ctx, fetches.Records()...)
	printEvent(object{"name": "offsets_committed", "offsets": list, "success": err == nil, "error": fmt.Sprint(err)})
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: member BOOTSTRAP GROUP TOPIC")
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ConsumerGroup(os.Args[2]), kgo.ConsumeTopics(os.Args[3]),
		kgo.ServerSideBalancer(), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(printPartitions("partitions_assigned")),
		kgo.OnPartitionsRevoked(printPartitions("partitions_revoked")),
		kgo.OnPartitionsLost(printPartitions("partitions_revoked")),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, leave := context.WithCancel(context.Background())
	go func() {
		defer leave()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			log.Fatal(err)
		}
		commit(client, fetches)
		client.AllowRebalance()
	}
}
