package filecopy

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"sync"
	"time"
)

// RelayOptions holds Relay's callbacks. They must be safe for concurrent use.
type RelayOptions struct {
	OnProblem func(Problem)            // called for each file or directory that is not copied
	Progress  func(files, bytes int64) // called with the number of files and bytes written so far
	// WantsLanes is called once, when the sender announces the first file that is large enough to
	// be copied faster over additional connections.
	WantsLanes func()
	Flushed    CheckpointFunc
	// Codec must be set if both machines have agreed on compression.
	Codec NewCodec
	// Pacing must be set if both machines have agreed on pacing.
	Pacing *Pacing
}

// Relay forwards a copy between a sender and a receiver on two machines, until the receiver
// sends its result. It reads the frames, but does not change them. It closes both
// connections.
func Relay(ctx context.Context, from, to net.Conn, o RelayOptions) (Result, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)

	y := &relaying{o: o}
	down := newLane(ctx, from, receiving, newCompression(o.Codec), o.Pacing)
	up := newLane(ctx, to, sending, newCompression(o.Codec), o.Pacing)
	var wg sync.WaitGroup
	wg.Go(func() { end(pass(down, up, y.fromSender)) })

	err := pass(up, down, y.fromReceiver)
	if y.result == nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		end(err)
	}

	// The sender hangs up when it has the result. If this process ended earlier, the result could be lost on its way.
	select {
	case <-ctx.Done():
	case <-time.After(resultDelay):
	}

	down.close() // close sends the result to the sender before it closes the connection
	end(nil)
	up.close()
	wg.Wait()

	switch {
	case y.result == nil:
		return Result{}, err
	case y.result.Error != nil:
		return *y.result, y.result.failure()
	}

	return *y.result, nil
}

// pass forwards frames in one direction and calls look() for each of them. It returns when look()
// returns an error or the connection ends.
func pass(from, to *lane, look func(Type, []byte) error) error {
	for {
		t, p, err := from.Next()
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
		if t == Noop { // do not forward keepalives: each connection generates its own
			continue
		}

		if t == Turn {
			to.turns.Add(1)
		}
		if err := to.put(func(b []byte) []byte { return appendRaw(b, t, p) }); err != nil {
			return err
		}
		if err := look(t, p); err != nil {
			return err
		}
	}
}

type relaying struct {
	o      RelayOptions
	wanted bool // WantsLanes was called
	result *Result
}

func (y *relaying) fromSender(t Type, p []byte) error {
	switch t {
	case ProblemReport:
		return y.handleProblem(p)
	case Large:
		f, err := parseLarge(p)
		if err == nil && f.size >= lanesFrom && !y.wanted && y.o.WantsLanes != nil {
			y.wanted = true
			y.o.WantsLanes()
		}
		return err
	}

	return nil
}

func (y *relaying) fromReceiver(t Type, p []byte) error {
	switch t {
	case ProblemReport:
		return y.handleProblem(p)
	case Flushed:
		return y.o.Flushed.hear(p)
	case Ack:
		f := fields{p: p}
		files, bytes := f.count(), f.count()
		if err := f.end(); err != nil {
			return err
		}
		if y.o.Progress != nil {
			y.o.Progress(files, bytes)
		}
	case Done:
		var r Result
		if len(p) > maxDoc || json.Unmarshal(p, &r) != nil {
			return malformed("result is not JSON")
		}
		y.result = &r
		return errOver
	}

	return nil
}

func (y *relaying) handleProblem(p []byte) error {
	var problem Problem
	if len(p) > maxDoc || json.Unmarshal(p, &problem) != nil {
		return malformed("problem report is not JSON")
	}
	if y.o.OnProblem != nil {
		y.o.OnProblem(problem)
	}
	return nil
}
