// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

// franz is idempotent and waits for all replicas by default.
type franz struct{ client *kgo.Client }

func newFranz(brokers []string, topic string) (client, error) {
	created, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	return franz{created}, err
}

func (writer franz) send(partition int32, value string, report func(error)) {
	record := &kgo.Record{Partition: partition, Value: []byte(value)}
	writer.client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { report(err) })
}

func (writer franz) close() {
	if err := writer.client.Flush(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "flush:", err)
	}
	writer.client.Close()
}
