// Locks and watches on etcd, by its own client. ../../../programs/store-client.ts describes the orders.
package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"bench/load"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

const liveKey = "live"

type order struct {
	Type, To, Name           string
	Names, Addresses         []string
	TtlMs, After, Count      int
	HoldMs, EveryMs, Seconds float64
}

var (
	ctx     = context.Background()
	clients = map[string]*clientv3.Client{}
	kept    []*concurrency.Session

	watching sync.Mutex // guards the next two
	shown    []int
	arrivals = map[int][]float64{}
)

func main() {
	orders := map[string]func(order) any{
		"contend": contend, "keep": keep, "countHeld": countHeld, "follow": follow, "change": change, "arrivals": collect,
	}
	load.Obey(func(o order) any { return orders[o.Type](o) })
}

func contend(o order) any {
	session := newSession(o)
	defer session.Close()
	holds := [][2]float64{}
	for until := now() + 1000*o.Seconds; now() < until; {
		mutex := concurrency.NewMutex(session, o.Name)
		load.Must(mutex.Lock(ctx))
		gotAt := now()
		sleep(o.HoldMs)
		holds = append(holds, [2]float64{gotAt, now()})
		load.Must(mutex.Unlock(ctx))
	}
	return holds
}

// The locks share a session, as is usual with etcd.
func keep(o order) any {
	session := newSession(o)
	paced(len(o.Names), o.EveryMs, func(at int) {
		load.Must(concurrency.NewMutex(session, o.Names[at]).Lock(ctx))
		kept = append(kept, session)
	})
	return nil
}

func countHeld(order) any {
	count := 0
	for _, session := range kept {
		if session.Ctx().Err() == nil {
			count++
		}
	}
	return count
}

func follow(o order) any {
	for _, address := range o.Addresses {
		responses := connect(address).Watch(ctx, liveKey, clientv3.WithCreatedNotify())
		<-responses
		watching.Lock()
		client := len(shown)
		shown = append(shown, 0)
		watching.Unlock()
		go func() {
			for response := range responses {
				load.Must(response.Err())
				for _, event := range response.Events {
					noteShown(client, string(event.Kv.Value))
				}
			}
		}()
	}
	return nil
}

func noteShown(client int, value string) {
	at := now()
	digits, _, _ := strings.Cut(value, "v")
	number, err := strconv.Atoi(digits)
	load.Must(err)
	watching.Lock()
	defer watching.Unlock()
	shown[client], arrivals[number] = number, append(arrivals[number], at)
}

func change(o order) any {
	client, sentAt := clientOf(o.To), []float64{}
	paced(o.Count, o.EveryMs, func(at int) {
		value := fmt.Sprint(o.After+at+1, strings.Repeat("v", load.PayloadBytes))[:load.PayloadBytes]
		sentAt = append(sentAt, now())
		_, err := client.Put(ctx, liveKey, value)
		load.Must(err)
	})
	return sentAt
}

func collect(o order) any {
	watching.Lock()
	defer watching.Unlock()
	for slices.Min(shown) < o.After+o.Count {
		watching.Unlock()
		sleep(10)
		watching.Lock()
	}
	times := make([][]float64, o.Count)
	for at := range times {
		times[at] = arrivals[o.After+at+1]
	}
	clear(arrivals)
	return times
}

func newSession(o order) *concurrency.Session {
	session, err := concurrency.NewSession(clientOf(o.To), concurrency.WithTTL(o.TtlMs/1000))
	load.Must(err)
	return session
}

func clientOf(address string) *clientv3.Client {
	if clients[address] == nil {
		clients[address] = connect(address)
	}
	return clients[address]
}

func connect(address string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, DialTimeout: 5 * time.Second, Logger: zap.NewNop()})
	load.Must(err)
	return client
}

func paced(count int, everyMs float64, call func(at int)) {
	startedAt := now()
	for at := range count {
		call(at)
		sleep(startedAt + float64(at+1)*everyMs - now())
	}
}

func now() float64 {
	var at unix.Timespec
	load.Must(unix.ClockGettime(unix.CLOCK_MONOTONIC, &at))
	return float64(at.Nano()) / 1e6
}

func sleep(ms float64) {
	time.Sleep(time.Duration(ms * 1e6))
}
