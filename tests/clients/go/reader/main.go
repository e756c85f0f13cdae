// SPDX-License-Identifier: Apache-2.0

// Reads a topic from its start with franz-go and read_committed, and prints each value on a line. It runs until it is
// killed, or until the client reports an error.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: reader BOOTSTRAP TOPIC FETCH_BYTES_PER_PARTITION")
	}
	fetchBytes, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ConsumeTopics(os.Args[2]),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxPartitionBytes(int32(fetchBytes)),
		// By default the client would recover from OFFSET_OUT_OF_RANGE without reporting it.
		kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()),
		// With the defaults, each change of a leader can take five seconds.
		kgo.MetadataMinAge(250*time.Millisecond), kgo.FetchMaxWait(500*time.Millisecond),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		if err := fetches.Err(); err != nil {
			log.Fatal(err)
		}
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
	}
}
