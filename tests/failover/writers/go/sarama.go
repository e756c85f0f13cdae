// SPDX-License-Identifier: Apache-2.0

package main

import (
	"sync"

	"github.com/IBM/sarama"
)

type saramaWriter struct {
	producer sarama.AsyncProducer
	topic    string
	reports  sync.WaitGroup
}

// newSarama turns on what the check needs: idempotence, and with it the single request at a time that sarama demands.
func newSarama(brokers []string, topic string) (client, error) {
	config := sarama.NewConfig()
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 1
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	producer, err := sarama.NewAsyncProducer(brokers, config)
	if err != nil {
		return nil, err
	}
	writer := &saramaWriter{producer: producer, topic: topic}
	writer.reports.Go(func() {
		for message := range producer.Successes() {
			message.Metadata.(func(error))(nil)
		}
	})
	writer.reports.Go(func() {
		for failure := range producer.Errors() {
			failure.Msg.Metadata.(func(error))(failure.Err)
		}
	})
	return writer, nil
}

func (writer *saramaWriter) send(partition int32, value string, report func(error)) {
	writer.producer.Input() <- &sarama.ProducerMessage{
		Topic: writer.topic, Partition: partition, Value: sarama.StringEncoder(value), Metadata: report,
	}
}

func (writer *saramaWriter) close() {
	writer.producer.AsyncClose()
	writer.reports.Wait()
}
