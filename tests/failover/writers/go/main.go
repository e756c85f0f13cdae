// SPDX-License-Identifier: Apache-2.0

// The writers for the Go clients, franz-go and sarama. src/writer.rs has the contract; the client's name comes first.
package main

import (
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"
)

type client interface {
	// send calls report when the record is acknowledged, or has failed permanently.
	send(partition int32, value string, report func(error))
	// close waits for all records.
	close()
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(1)
	}
}

func run(arguments []string) error {
	if len(arguments) != 5 {
		return fmt.Errorf("usage: writer franz-go|sarama BOOTSTRAP TOPIC PARTITIONS INTERVAL_MS")
	}
	brokers, topic := strings.Split(arguments[1], ","), arguments[2]
	partitions, err := strconv.ParseInt(arguments[3], 10, 32)
	if err != nil {
		return err
	}
	interval, err := time.ParseDuration(arguments[4] + "ms")
	if err != nil {
		return err
	}
	var writer client
	switch arguments[0] {
	case "franz-go":
		writer, err = newFranz(brokers, topic)
	case "sarama":
		writer, err = newSarama(brokers, topic)
	default:
		err = fmt.Errorf("unknown client %q", arguments[0])
	}
	if err != nil {
		return err
	}
	stopped := make(chan struct{})
	go func() {
		io.Copy(io.Discard, os.Stdin)
		close(stopped)
	}()
	ticks := time.NewTicker(interval)
	for number := 0; ; number++ {
		for partition := range int32(partitions) {
			writer.send(partition, strconv.Itoa(number), func(err error) { report(partition, number, err) })
		}
		select {
		case <-stopped:
			writer.close()
			return nil
		case <-ticks.C:
		}
	}
}

func report(partition int32, number int, err error) {
	if err != nil {
		fmt.Printf("failed: partition %d, record %d: %v\n", partition, number, err)
		return
	}
	fmt.Println(partition, number)
}
