// SPDX-License-Identifier: Apache-2.0

// Writes and reads values with franz-go's or Confluent's client of the schema registry. The clients register and fetch
// the schemas; each format's own library encodes the values. tests/clients/registry/clients.rs describes the requests.
//
// usage: registry franz-go|confluent URL USER PASSWORD REQUESTS RESPONSES
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/bufbuild/protocompile"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/linkedin/goavro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

type request struct {
	Topic, Format, Schema string
	Value                 json.RawMessage
	Bytes                 []byte
}

type registry interface {
	register(subject, format, schema string) (int, error)
	fetch(subject string, id int) string
}

type franz struct{ *sr.Client }

func (client franz) register(subject, format, text string) (int, error) {
	schema := sr.Schema{Schema: text}
	check(schema.Type.UnmarshalText([]byte(format)))
	registered, err := client.CreateSchema(context.Background(), subject, schema)
	if refusal := new(sr.ResponseError); errors.As(err, &refusal) {
		err = fmt.Errorf("%d: %w", refusal.StatusCode, err)
	}
	return registered.ID, err
}

func (client franz) fetch(_ string, id int) string {
	return must(client.SchemaByID(context.Background(), id)).Schema
}

type confluent struct{ schemaregistry.Client }

func (client confluent) register(subject, format, text string) (int, error) {
	return client.Register(subject, schemaregistry.SchemaInfo{Schema: text, SchemaType: format}, false)
}

func (client confluent) fetch(subject string, id int) string {
	return must(client.GetBySubjectAndID(subject, id)).Schema
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func newMessage(schema string, index int) proto.Message {
	sources := protocompile.SourceAccessorFromMap(map[string]string{"order.proto": schema})
	compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{Accessor: sources}}
	return dynamicpb.NewMessage(must(compiler.Compile(context.Background(), "order.proto"))[0].Messages().Get(index))
}

var header sr.ConfluentHeader

func write(client registry, request request) any {
	id, err := client.register(request.Topic+"-value", request.Format, request.Schema)
	if err != nil {
		return map[string]string{"refused": err.Error()}
	}
	var indexes []int
	payload := []byte(request.Value)
	switch request.Format {
	case "AVRO":
		codec := must(goavro.NewCodec(request.Schema))
		value, _, err := codec.NativeFromTextual(request.Value)
		check(err)
		payload = must(codec.BinaryFromNative(nil, value))
	case "PROTOBUF":
		message := newMessage(request.Schema, 0)
		check(protojson.Unmarshal(request.Value, message))
		indexes, payload = []int{0}, must(proto.Marshal(message))
	}
	// A slice of bytes would be written as base64.
	var numbers []int
	for _, number := range append(must(header.AppendEncode(nil, id, indexes)), payload...) {
		numbers = append(numbers, int(number))
	}
	return numbers
}

func read(client registry, request request) json.RawMessage {
	id, payload, err := header.DecodeID(request.Bytes)
	check(err)
	schema := client.fetch(request.Topic+"-value", id)
	switch request.Format {
	case "AVRO":
		codec := must(goavro.NewCodec(schema))
		value, _, err := codec.NativeFromBinary(payload)
		check(err)
		return must(codec.TextualFromNative(nil, value))
	case "PROTOBUF":
		indexes, payload, err := header.DecodeIndex(payload, 1)
		check(err)
		message := newMessage(schema, indexes[0])
		check(proto.Unmarshal(payload, message))
		return must(protojson.Marshal(message))
	}
	check(json.Unmarshal([]byte(schema), new(map[string]any)))
	return payload
}

func main() {
	url, user, password := os.Args[2], os.Args[3], os.Args[4]
	var client registry = franz{must(sr.NewClient(sr.URLs(url), sr.BasicAuth(user, password)))}
	if os.Args[1] == "confluent" {
		client = confluent{must(schemaregistry.NewClient(schemaregistry.NewConfigWithBasicAuthentication(url, user, password)))}
	}
	requests, responses := json.NewDecoder(must(os.Open(os.Args[5]))), json.NewEncoder(must(os.Create(os.Args[6])))
	for requests.More() {
		var next request
		check(requests.Decode(&next))
		if next.Bytes == nil {
			check(responses.Encode(write(client, next)))
		} else {
			check(responses.Encode(read(client, next)))
		}
	}
}
