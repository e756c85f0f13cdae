// SPDX-License-Identifier: Apache-2.0

// Uses API v3 of a REST proxy with Confluent's SDK, and panics at the first unexpected result.
//
// usage: rest URL USER PASSWORD
//
// The cluster has one broker with ACLs. The group "readers" has committed one of the three records of the topic "lagging".
// The topic "orders" is left with three records in partition 1.
package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/antihax/optional"
	rest "github.com/confluentinc/kafka-rest-sdk-go/kafkarestv3"
)

var (
	api     *rest.APIClient
	login   context.Context
	cluster string
)

func main() {
	config := rest.NewConfiguration()
	config.BasePath = os.Args[1]
	config.HTTPClient = &http.Client{Timeout: time.Minute}
	api = rest.NewAPIClient(config)
	expect(status(api.ClusterV3Api.ClustersGet(context.Background())), 401)
	login = context.WithValue(context.Background(), rest.ContextBasicAuth, rest.BasicAuth{UserName: os.Args[2], Password: os.Args[3]})
	cluster = result(api.ClusterV3Api.ClustersGet(login)).Data[0].ClusterId
	expect(result(api.ClusterV3Api.GetKafkaCluster(login, cluster)).ClusterId, cluster)
	expect(len(result(api.BrokerV3Api.ClustersClusterIdBrokersGet(login, cluster)).Data), 1)
	expect(*result(api.BrokerV3Api.ClustersClusterIdBrokersBrokerIdGet(login, cluster, 0)).Host, "127.0.0.1")
	checkTopics()
	checkConfigs()
	checkRecords()
	checkGroups()
	checkAcls()
}

func checkTopics() {
	create := func(name string) (rest.TopicData, *http.Response, error) {
		configs := []rest.CreateTopicRequestDataConfigs{{Name: "max.message.bytes", Value: new("10000")}}
		topic := rest.CreateTopicRequestData{TopicName: name, PartitionsCount: 2, Configs: configs}
		return api.TopicV3Api.CreateKafkaTopic(login, cluster, &rest.CreateKafkaTopicOpts{CreateTopicRequestData: optional.NewInterface(topic)})
	}
	expect(result(create("orders")).TopicName, "orders")
	expect(status(create("orders")), 400)
	expect(result(api.TopicV3Api.GetKafkaTopic(login, cluster, "orders")).ReplicationFactor, 1)
	topics := result(api.TopicV3Api.ListKafkaTopics(login, cluster)).Data
	expect(slices.ContainsFunc(topics, func(topic rest.TopicData) bool { return topic.TopicName == "orders" }), true)
	expect(len(result(api.PartitionV3Api.ListKafkaPartitions(login, cluster, "orders")).Data), 2)
	expect(result(api.PartitionV3Api.GetKafkaPartition(login, cluster, "orders", 1)).PartitionId, 1)
	expect(status(create("deleted")), 201)
	succeed(api.TopicV3Api.DeleteKafkaTopic(login, cluster, "deleted"))
	expect(status(api.TopicV3Api.GetKafkaTopic(login, cluster, "deleted")), 404)
}

func checkConfigs() {
	const name = "retention.ms"
	configs := api.ConfigsV3Api
	read := func() rest.TopicConfigData {
		return result(configs.GetKafkaTopicConfig(login, cluster, "orders", name))
	}
	one := optional.NewInterface(rest.UpdateConfigRequestData{Value: new("3600000")})
	succeed(configs.UpdateKafkaTopicConfig(login, cluster, "orders", name, &rest.UpdateKafkaTopicConfigOpts{UpdateConfigRequestData: one}))
	expect(*read().Value, "3600000")
	succeed(configs.DeleteKafkaTopicConfig(login, cluster, "orders", name))
	expect(read().IsDefault, true)
	batch := optional.NewInterface(rest.AlterConfigBatchRequestData{Data: []rest.AlterConfigBatchRequestDataData{{Name: name, Value: new("-1")}}})
	succeed(configs.UpdateKafkaTopicConfigBatch(login, cluster, "orders", &rest.UpdateKafkaTopicConfigBatchOpts{AlterConfigBatchRequestData: batch}))
	all := result(configs.ListKafkaTopicConfigs(login, cluster, "orders")).Data
	expect(slices.ContainsFunc(all, func(config rest.TopicConfigData) bool { return config.Name == name && *config.Value == "-1" }), true)
}

func checkRecords() {
	timestamp := time.UnixMilli(1_700_000_000_123).In(time.FixedZone("", 2*3600))
	produce := func(format string, data any) (rest.ProduceResponse, *http.Response, error) {
		record := rest.ProduceRequest{
			PartitionId: new(int32(1)),
			Headers:     []rest.ProduceRequestHeader{{Name: "origin", Value: new("Z28=")}},
			Key:         &rest.ProduceRequestData{Type: "STRING", Data: new(any("key"))},
			Value:       &rest.ProduceRequestData{Type: format, Data: &data},
			Timestamp:   &timestamp,
		}
		options := rest.ClustersClusterIdTopicsTopicNameRecordsPostOpts{ProduceRequest: optional.NewInterface(record)}
		return api.RecordsV3Api.ClustersClusterIdTopicsTopicNameRecordsPost(login, cluster, "orders", &options)
	}
	first := result(produce("JSON", map[string]int{"total": 7}))
	expect(first.ClusterId, cluster)
	expect(first.PartitionId, 1)
	expect(first.Value.Size, 11)
	expect(first.Timestamp.Equal(timestamp), true)
	// The SDK has no field for error_code, so only the status tells it about a lost record.
	expect(status(produce("STRING", strings.Repeat("x", 20_000)))/100, 4)
	expect(status(produce("BINARY", "not base64!"))/100, 4)
	expect(result(produce("BINARY", []byte{0, 255})).Offset, 1)
	expect(result(produce("STRING", "a<b")).Offset, 2)
}

func checkGroups() {
	groups := api.ConsumerGroupV3Api
	expect(result(groups.ListKafkaConsumerGroups(login, cluster)).Data[0].ConsumerGroupId, "readers")
	expect(result(groups.GetKafkaConsumerGroup(login, cluster, "readers")).State, "STABLE")
	member := result(groups.ListKafkaConsumers(login, cluster, "readers")).Data[0].ConsumerId
	expect(result(groups.GetKafkaConsumer(login, cluster, "readers", member)).ConsumerId, member)
	expect(result(groups.ListKafkaConsumerAssignment(login, cluster, "readers", member)).Data[0].TopicName, "lagging")
	expect(result(groups.GetKafkaConsumerGroupLagSummary(login, cluster, "readers")).TotalLag, 2)
	expect(result(groups.ListKafkaConsumerLags(login, cluster, "readers")).Data[0].CurrentOffset, 1)
	expect(result(api.PartitionV3Api.GetKafkaConsumerLag(login, cluster, "readers", "lagging", 0)).LogEndOffset, 3)
}

func checkAcls() {
	acl := rest.CreateAclRequestData{
		ResourceType: "TOPIC", ResourceName: "orders", PatternType: "LITERAL",
		Principal: "User:billing", Host: "*", Operation: "DESCRIBE_CONFIGS", Permission: "ALLOW",
	}
	succeed(api.ACLV3Api.CreateKafkaAcls(login, cluster, &rest.CreateKafkaAclsOpts{CreateAclRequestData: optional.NewInterface(acl)}))
	search := rest.GetKafkaAclsOpts{Principal: optional.NewString(acl.Principal)}
	expect(result(api.ACLV3Api.GetKafkaAcls(login, cluster, &search)).Data[0].Operation, acl.Operation)
	all := optional.NewString("ANY")
	deletion := rest.DeleteKafkaAclsOpts{
		ResourceType: optional.NewInterface(acl.ResourceType), Principal: search.Principal, PatternType: all, Operation: all, Permission: all,
	}
	expect(len(result(api.ACLV3Api.DeleteKafkaAcls(login, cluster, &deletion)).Data), 1)
	expect(len(result(api.ACLV3Api.GetKafkaAcls(login, cluster, &search)).Data), 0)
}

func succeed(_ *http.Response, err error) {
	if refusal, ok := errors.AsType[rest.GenericOpenAPIError](err); ok {
		panic(fmt.Sprintf("%v: %s", err, refusal.Body()))
	} else if err != nil {
		panic(err)
	}
}

func result[T any](value T, response *http.Response, err error) T {
	succeed(response, err)
	return value
}

func status[T any](_ T, response *http.Response, err error) int {
	if response == nil {
		panic(err)
	}
	return response.StatusCode
}

func expect[T comparable](actual, expected T) {
	if actual != expected {
		panic(fmt.Sprintf("got %v, expected %v", actual, expected))
	}
}
