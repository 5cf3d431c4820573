// Puts and linearizable gets on etcd, by its own client over gRPC.
package main

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"bench/load"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// The callers share these.
const connections = 4

func main() {
	value := strings.Repeat("v", load.PayloadBytes)
	var calls atomic.Uint64
	load.Obey(func(order load.Order) any {
		var clients [connections]*clientv3.Client
		for i := range clients {
			client, err := clientv3.New(clientv3.Config{Endpoints: []string{order.To}, DialTimeout: 5 * time.Second, Logger: zap.NewNop()})
			load.Must(err)
			defer client.Close()
			clients[i] = client
		}
		return load.ClosedLoop(order, 1, func(caller int) (err error) {
			client, key := clients[caller%connections], fmt.Sprintf("key-%08d", calls.Add(1)%load.Keys)
			if order.IsRead {
				_, err = client.Get(context.Background(), key)
			} else {
				_, err = client.Put(context.Background(), key, value)
			}
			return err
		})
	})
}
