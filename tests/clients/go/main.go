// SPDX-License-Identifier: Apache-2.0

// Writes records with franz-go and reads them back, with the settings of a Java client. Any error ends it with
// status 1.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const timeout = time.Minute

func main() {
	if len(os.Args) != 5 {
		fmt.Fprintln(os.Stderr, "usage: round-trip CLIENT_PROPERTIES TOPIC RECORDS MILLISECONDS_BETWEEN_RECORDS")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4]); err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(1)
	}
}

func run(file, topic, records, pause string) error {
	count, err := strconv.Atoi(records)
	if err != nil {
		return err
	}
	interval, err := time.ParseDuration(pause + "ms")
	if err != nil {
		return err
	}
	settings, err := readProperties(file)
	if err != nil {
		return err
	}
	options, err := clientOptions(settings)
	if err != nil {
		return err
	}
	options = append(options, kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.AllowAutoTopicCreation(), kgo.DefaultProduceTopic(topic), kgo.RecordDeliveryTimeout(timeout))
	client, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), timeout+time.Duration(count)*interval)
	defer cancel()
	for number := range count {
		record := kgo.StringRecord(strconv.Itoa(number))
		if err := client.ProduceSync(ctx, record).FirstErr(); err != nil {
			return fmt.Errorf("record %d: %w", number, err)
		}
		time.Sleep(interval)
	}
	read := make(map[string]bool)
	for len(read) < count {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("%d of %d records read: %w", len(read), count, err)
		}
		fetches.EachRecord(func(record *kgo.Record) { read[string(record.Value)] = true })
	}
	fmt.Println(count, "records written and read")
	return nil
}

func readProperties(file string) (map[string]string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	settings := make(map[string]string)
	for line := range strings.Lines(string(text)) {
		if name, value, found := strings.Cut(strings.TrimSpace(line), "="); found {
			settings[name] = value
		}
	}
	return settings, nil
}

func clientOptions(settings map[string]string) ([]kgo.Opt, error) {
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(settings["bootstrap.servers"], ",")...)}
	protocol := settings["security.protocol"]
	if strings.HasSuffix(protocol, "SSL") {
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		trusted, err := os.ReadFile(settings["ssl.truststore.location"])
		if err != nil {
			return nil, err
		}
		if !config.RootCAs.AppendCertsFromPEM(trusted) {
			return nil, errors.New("no certificate in the trust store")
		}
		if file := settings["ssl.keystore.location"]; file != "" {
			own, err := tls.LoadX509KeyPair(file, file)
			if err != nil {
				return nil, err
			}
			config.Certificates = []tls.Certificate{own}
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	if !strings.HasPrefix(protocol, "SASL") {
		return options, nil
	}
	option := func(name string) string {
		match := regexp.MustCompile(name + `="([^"]*)"`).FindStringSubmatch(settings["sasl.jaas.config"])
		if match == nil {
			return ""
		}
		return match[1]
	}
	user, password := option("username"), option("password")
	switch mechanism := settings["sasl.mechanism"]; mechanism {
	case "PLAIN":
		return append(options, kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism())), nil
	case "SCRAM-SHA-256":
		return append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism())), nil
	case "SCRAM-SHA-512":
		return append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism())), nil
	case "OAUTHBEARER":
		// Read for each connection, as the token may have been renewed.
		token := func(context.Context) (oauth.Auth, error) {
			text, err := os.ReadFile(strings.TrimPrefix(settings["sasl.oauthbearer.token.endpoint.url"], "file://"))
			return oauth.Auth{Token: string(text)}, err
		}
		return append(options, kgo.SASL(oauth.Oauth(token))), nil
	default:
		return nil, fmt.Errorf("unknown mechanism %q", mechanism)
	}
}
