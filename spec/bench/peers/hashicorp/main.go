// hashicorp/raft: three nodes in memory in this process, or with -id one durable node on TCP and raft-wal.
package main

import (
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"bench/load"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// A key-value map, as the other contestants apply to; kv is nil in memory, where all of them keep nothing.
type fsm struct{ kv map[string][]byte }

func (f *fsm) Apply(l *raft.Log) any {
	if f.kv != nil {
		n := int(l.Data[0])
		f.kv[string(l.Data[1:1+n])] = l.Data[1+n:]
	}
	return nil
}
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	c := &snap{kv: make(map[string][]byte, len(f.kv))}
	for k, v := range f.kv {
		c.kv[k] = v
	}
	return c, nil
}
func (f *fsm) Restore(r io.ReadCloser) error { return r.Close() }

type snap struct{ kv map[string][]byte }

func (s *snap) Persist(sink raft.SnapshotSink) error {
	for k, v := range s.kv {
		if _, err := sink.Write(append([]byte(k), v...)); err != nil {
			return sink.Cancel()
		}
	}
	return sink.Close()
}
func (s *snap) Release() {}

func config(id string) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(id)
	c.Logger = hclog.New(&hclog.LoggerOptions{Output: os.Stderr, Level: hclog.Error})
	c.BatchApplyCh = true     // off by default; with it many callers are faster
	c.MaxAppendEntries = 1024 // 64 by default; likewise
	return c
}

func mem() *raft.Raft {
	ids := []string{"a", "b", "c"}
	var servers []raft.Server
	trans := map[string]*raft.InmemTransport{}
	for _, id := range ids {
		addr, t := raft.NewInmemTransport(raft.ServerAddress(id))
		trans[id] = t
		servers = append(servers, raft.Server{ID: raft.ServerID(id), Address: addr})
	}
	for _, t := range trans {
		for _, other := range trans {
			t.Connect(other.LocalAddr(), other)
		}
	}
	var nodes []*raft.Raft
	for _, id := range ids {
		store := raft.NewInmemStore()
		snaps := raft.NewInmemSnapshotStore()
		c := config(id)
		c.SnapshotInterval = 5 * time.Second // or the log of a fast run grows for two minutes
		load.Must(raft.BootstrapCluster(c, store, store, snaps, trans[id], raft.Configuration{Servers: servers}))
		n, err := raft.NewRaft(c, &fsm{}, store, store, snaps, trans[id])
		load.Must(err)
		nodes = append(nodes, n)
	}
	for {
		for _, n := range nodes {
			if n.State() == raft.Leader && n.Barrier(time.Second).Error() == nil {
				return n
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func node(id string, peers []string, dir string) *raft.Raft {
	load.Must(os.MkdirAll(dir, 0o755))
	var servers []raft.Server
	var own string
	for _, p := range peers {
		name, addr, _ := strings.Cut(p, "=")
		servers = append(servers, raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(addr)})
		if name == id {
			own = addr
		}
	}
	trans, err := raft.NewTCPTransport(own, nil, 3, 10*time.Second, os.Stderr)
	load.Must(err)
	snaps, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
	load.Must(err)
	logs, err := wal.Open(dir)
	load.Must(err)
	cached, err := raft.NewLogCache(4096, logs)
	load.Must(err)
	c := config(id)
	load.Must(raft.BootstrapCluster(c, cached, logs, snaps, trans, raft.Configuration{Servers: servers}))
	n, err := raft.NewRaft(c, &fsm{kv: map[string][]byte{}}, cached, logs, snaps, trans)
	load.Must(err)
	return n
}

func main() {
	id := flag.String("id", "", "this node")
	peers := flag.String("peers", "", "a=host:port,b=…")
	dir := flag.String("dir", "", "the data directory")
	flag.Parse()
	var calls atomic.Uint64
	if *id == "" {
		serve(mem(), 16, func() []byte {
			data := make([]byte, load.PayloadBytes)
			binary.LittleEndian.PutUint64(data, calls.Add(1))
			return data
		})
		return
	}
	serve(node(*id, strings.Split(*peers, ","), *dir), 1, func() []byte {
		key := fmt.Sprintf("key-%08d", calls.Add(1)%load.Keys)
		data := make([]byte, 1+len(key)+load.PayloadBytes)
		data[0] = byte(len(key))
		copy(data[1:], key)
		return data
	})
}

func serve(n *raft.Raft, sampleEvery int, command func() []byte) {
	load.Obey(func(order load.Order) any {
		if order.Type == "leads" {
			return n.State() == raft.Leader && n.VerifyLeader().Error() == nil
		}
		return load.ClosedLoop(order, sampleEvery, func(int) error { return n.Apply(command(), 10*time.Second).Error() })
	})
}
