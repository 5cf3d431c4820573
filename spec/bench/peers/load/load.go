// Package load is ../../load.ts and ../../orders.ts for the peers that are written in Go.
package load

import (
	"bufio"
	"encoding/json"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const PayloadBytes = 256
const Keys = 10_000

type Order struct {
	Type        string
	Callers     int
	Seconds     float64
	WarmSeconds float64
	// If above 0, the callers together begin at most so many calls a second.
	Pace float64
	// For clients of a service: the leader's host:port, and whether to read instead of write.
	To     string
	IsRead bool
}

type Load struct {
	PerSecond float64 `json:"perSecond"`
	P50Ms     float64 `json:"p50Ms"`
	P99Ms     float64 `json:"p99Ms"`
	Failures  uint64  `json:"failures"`
	Failure   any     `json:"failure"`
}

// Obey says that this process is ready, and answers each line of standard input until that ends.
func Obey[O any](answer func(O) any) {
	out := json.NewEncoder(os.Stdout)
	Must(out.Encode(true))
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var order O
		Must(json.Unmarshal(in.Bytes(), &order))
		Must(out.Encode(answer(order)))
	}
}

type caller struct {
	answers     atomic.Uint64
	latenciesMs []float64
	_           [64]byte // callers share no cache line
}

// ClosedLoop runs callers that each wait for an answer before the next call. It times one call in sampleEvery.
func ClosedLoop(order Order, sampleEvery int, call func(caller int) error) Load {
	callers := make([]caller, order.Callers)
	var isCounting, isOver atomic.Bool
	var failures atomic.Uint64
	var failure atomic.Value
	var running sync.WaitGroup
	startedAt := time.Now()
	for i := range callers {
		running.Go(func() {
			own := &callers[i]
			for n := i; !isOver.Load(); n++ {
				if order.Pace > 0 {
					place := float64(i + order.Callers*(n-i))
					time.Sleep(time.Until(startedAt.Add(time.Duration(place / order.Pace * 1e9))))
				}
				var sentAt time.Time
				if n%sampleEvery == 0 && isCounting.Load() {
					sentAt = time.Now()
				}
				if err := call(i); err != nil {
					failures.Add(1)
					failure.Store(err.Error())
					time.Sleep(time.Millisecond)
					continue
				}
				own.answers.Add(1)
				if !sentAt.IsZero() {
					own.latenciesMs = append(own.latenciesMs, time.Since(sentAt).Seconds()*1000)
				}
			}
		})
	}
	answers := func() (sum uint64) {
		for i := range callers {
			sum += callers[i].answers.Load()
		}
		return sum
	}

	time.Sleep(time.Duration(order.WarmSeconds * 1e9))
	before, beganAt := answers(), time.Now()
	isCounting.Store(true)
	time.Sleep(time.Duration(order.Seconds * 1e9))
	load := Load{PerSecond: float64(answers()-before) / time.Since(beganAt).Seconds()}
	isOver.Store(true)
	running.Wait()

	var all []float64
	for i := range callers {
		all = append(all, callers[i].latenciesMs...)
	}
	if slices.Sort(all); len(all) > 0 {
		load.P50Ms, load.P99Ms = all[len(all)/2], all[len(all)*99/100]
	}
	load.Failures, load.Failure = failures.Load(), failure.Load()
	return load
}

func Must(err error) {
	if err != nil {
		panic(err)
	}
}
