package agentclient

import (
	"context"
	"math"
	"net"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/tree"
	"fleet.example/fleet/core/protocol/wire"
)

// Copy is one attempt to copy between this computer and a machine. Source is set if this
// computer sends, and Destination if it receives. Run does not close them.
type Copy struct {
	// Request is the request to the agent. Run sets Request.Sum.
	Request     wire.TreeRequest
	Source      *tree.Source
	Destination *tree.Destination
	// InPlace makes this computer write into the existing files of Destination.
	InPlace bool
	// Accepted, unless it is nil, gets the agent's answer before anything is written.
	Accepted func(TreeAnswer)
	// Trouble is called for each file or directory that is not copied. Progress is called with the number of
	// files and bytes written so far. Both functions must be safe for concurrent use.
	Trouble  func(tree.Problem)
	Progress func(files, bytes int64)
}

// CopyOutcome is the result of Copy.Run.
type CopyOutcome struct {
	Result tree.Result
	As     string // where a receiving agent puts the copy: wire.TreeInside or wire.TreeNamed; empty if the agent sends
	Begun  bool   // the agent accepted the request
}

// Run makes one attempt at the copy and blocks until it finishes or fails.
func (c Copy) Run(ctx context.Context, client *Client) (o CopyOutcome, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	req := c.Request
	req.Sum = wire.TreeSumXXH64
	conn, a, err := client.Tree(ctx, req)
	if err != nil {
		return o, err
	}
	o.As, o.Begun = a.As, true
	if c.Accepted != nil {
		c.Accepted(a)
	}
	sum := tree.Sum(a.Sum == wire.TreeSumXXH64)
	addLanes := func(add func(net.Conn) error) func() {
		return func() {
			wg.Go(func() {
				WidenCopy(ctx, []CopyPlace{{client, req.ID}}, func(lanes []net.Conn) error { return add(lanes[0]) })
			})
		}
	}
	if c.Source != nil {
		var s *tree.Sender
		s = tree.NewSender(ctx, conn, c.Source, tree.SendOptions{Sum: sum, Again: req.Again, Resume: a.Resumes, Trouble: c.Trouble, Progress: c.Progress,
			WantsLanes: addLanes(func(lane net.Conn) error { return s.AddLane(lane) })})
		o.Result, err = s.Run()
		return o, err
	}
	var r *tree.Receiver
	r = tree.NewReceiver(ctx, conn, c.Destination, tree.ReceiveOptions{Sum: sum, Recursive: req.Recursive, Again: req.Again, Resume: a.Resumes,
		InPlace: c.InPlace, Trouble: c.Trouble, Progress: c.Progress,
		WantsLanes: addLanes(func(lane net.Conn) error { return r.AddLane(lane) })})
	o.Result, err = r.Run()
	return o, err
}

// CopyPlace identifies the agent at one end of a copy.
type CopyPlace struct {
	Client *Client
	ID     string // the ID of the copy, as in wire.TreeRequest
}

// An SSH channel carries at most one window of data per round trip. OpenSSH's window is 2 MiB. Over
// a long distance, several channels are therefore faster. A copy uses awayLanes additional
// connections if the round-trip time is at least awayFrom, and farLanes if it is at least farFrom.
const (
	awayFrom, awayLanes = 10 * time.Millisecond, 3
	farFrom, farLanes   = 40 * time.Millisecond, 7
)

// WidenCopy speeds up a copy over a high-latency link by opening parallel connections ("lanes"). For each
// lane, it dials every agent in `places` and passes the connections to add().
func WidenCopy(ctx context.Context, places []CopyPlace, add func([]net.Conn) error) {
	var rtt time.Duration
	for _, p := range places {
		best := time.Duration(math.MaxInt64)
		for range 2 { // measure twice, because the first request can include the time to connect
			began := time.Now()
			if _, err := p.Client.Identity(ctx); err != nil {
				return
			}
			best = min(best, time.Since(began))
		}
		rtt = max(rtt, best)
	}
	n := 0
	switch {
	case rtt >= farFrom:
		n = farLanes
	case rtt >= awayFrom:
		n = awayLanes
	}
	var wg sync.WaitGroup
	for range n {
		wg.Go(func() {
			var lanes []net.Conn
			for _, p := range places {
				conn, _, err := p.Client.Tree(ctx, wire.TreeRequest{Op: wire.TreeLane, ID: p.ID})
				if err != nil { // the copy continues with fewer connections
					break
				}
				lanes = append(lanes, conn)
			}
			if len(lanes) < len(places) || add(lanes) != nil {
				for _, l := range lanes {
					l.Close()
				}
			}
		})
	}
	wg.Wait()
}
