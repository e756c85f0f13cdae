// SPDX-License-Identifier: Apache-2.0

// Reads partition 0 of a topic from its start with Sarama and read_committed, and prints each value on a line. It runs until
// it is killed, or until the client reports an error.
//
// usage: reader BOOTSTRAP TOPIC FETCH_BYTES
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/IBM/sarama"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	fetchBytes, err := strconv.ParseInt(os.Args[3], 10, 32)
	check(err)
	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Fetch.Default = int32(fetchBytes)
	config.Consumer.Return.Errors = true
	consumer, err := sarama.NewConsumer(strings.Split(os.Args[1], ","), config)
	check(err)
	partition, err := consumer.ConsumePartition(os.Args[2], 0, sarama.OffsetOldest)
	check(err)
	for {
		select {
		case message := <-partition.Messages():
			fmt.Println(string(message.Value))
		case err := <-partition.Errors():
			log.Fatal(err)
		}
	}
}
