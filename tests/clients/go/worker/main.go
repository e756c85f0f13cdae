// SPDX-License-Identifier: Apache-2.0

// A worker of a share group on franz-go. tests/clients/queues/workers.rs describes its arguments and events.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const flushTimeout = 2 * time.Minute

var statuses = map[string]kgo.AckStatus{"ACCEPT": kgo.AckAccept, "RELEASE": kgo.AckRelease, "REJECT": kgo.AckReject}

func printEvent(name string, jobs []*kgo.Record) {
	line := fmt.Appendf(nil, "%s %d", name, time.Now().UnixMilli())
	for _, job := range jobs {
		line = fmt.Appendf(line, " %s:%d", job.Key, job.DeliveryCount())
	}
	fmt.Printf("%s\n", line)
}

func main() {
	bootstrap, queue := os.Args[1], os.Args[2]
	workTime, err := time.ParseDuration(os.Args[3] + "ms")
	if err != nil {
		log.Fatal(err)
	}
	// For each partition, whether all acknowledgements of this poll have succeeded.
	var confirmed sync.Map
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.ShareGroup(queue),
		kgo.ConsumeTopics(queue),
		// As in the other clients. Acknowledgements wait behind a fetch.
		kgo.FetchMaxWait(500*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, result := range results {
				if result.Err == nil {
					confirmed.LoadOrStore(result.Partition, true)
				} else {
					confirmed.Store(result.Partition, false)
					log.Print(result)
				}
			}
		}),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, partition int32, err error) { log.Println(partition, err) })
		jobs := fetches.Records()
		printEvent("received", jobs)
		time.Sleep(workTime)
		for _, job := range jobs {
			jobTime, err := time.ParseDuration(strings.Fields(string(job.Value))[1] + "ms")
			if err != nil {
				log.Fatal(err)
			}
			time.Sleep(jobTime)
		}
		printEvent("sent", jobs)
		confirmed.Clear()
		for _, job := range jobs {
			job.Ack(statuses[strings.Fields(string(job.Value))[0]])
		}
		ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
		if err := client.FlushAcks(ctx); err != nil {
			log.Fatal(err)
		}
		cancel()
		printEvent("confirmed", slices.DeleteFunc(jobs, func(job *kgo.Record) bool {
			isConfirmed, _ := confirmed.Load(job.Partition)
			return isConfirmed != true
		}))
	}
}
