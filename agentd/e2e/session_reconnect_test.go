//go:build integration

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
)

// streamEnv is the environment variable that makes the test program write the expected stream. Its
// value is the number of bytes.
const streamEnv = "FLEET_TEST_STREAM"

// expectedStream returns a generator of pseudorandom bytes. All generators that it returns produce
// the same bytes.
func expectedStream() *rand.ChaCha8 { return rand.NewChaCha8([32]byte{5}) }

func writeStream(size string) error {
	var left int64
	if _, err := fmt.Sscan(size, &left); err != nil {
		return err
	}

	s, buf := expectedStream(), make([]byte, 64<<10)
	for left > 0 {
		s.Read(buf)
		n, err := os.Stdout.Write(buf[:min(left, int64(len(buf)))])
		if left -= int64(n); err != nil {
			return err
		}
	}

	return nil
}

// streamChecker compares output with the expected stream, and kills the agent at given
// offsets.
type streamChecker struct {
	want  *rand.ChaCha8
	buf   []byte
	at    int64
	wrong int64 // offset of the first wrong byte, or -1
	kills []int64
	kill  func()
}

func (c *streamChecker) Write(p []byte) (int, error) {
	if cap(c.buf) < len(p) {
		c.buf = make([]byte, len(p))
	}

	want := c.buf[:len(p)]
	c.want.Read(want)
	if c.wrong < 0 && !bytes.Equal(p, want) {
		for i := range p {
			if p[i] != want[i] {
				c.wrong = c.at + int64(i)
				break
			}
		}
	}

	c.at += int64(len(p))
	if len(c.kills) > 0 && c.at >= c.kills[0] {
		c.kills = c.kills[1:]
		c.kill()
	}

	return len(p), nil
}

// The output arrives complete and correct although connections are cut and the agent is
// killed at random offsets. This holds for a client that reconnects by itself, and for one
// that gives the offset explicitly.
func TestLargeOutputSurvivesLostConnections(t *testing.T) { // R34
	t.Parallel()
	size, cuts, kills := int64(1<<30+12_345), 60, 8
	seed := tier.Seed(t)
	draw := rand.New(rand.NewPCG(seed, 0))
	m, _, _ := installed(t)
	m.start()

	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()

	dialer := &cuttingDialer{machine: m}
	for range cuts {
		// Some cuts are within a response header, some within a frame, and all are before the end.
		n := draw.Int64N([]int64{500, 100_000, size / int64(cuts)}[draw.IntN(3)])
		dialer.cuts = append(dialer.cuts, n+1)
	}

	got := &streamChecker{want: expectedStream(), wrong: -1}
	for range kills {
		got.kills = append(got.kills, draw.Int64N(size*9/10))
	}

	slices.Sort(got.kills)
	got.kill = func() { m.kill(); m.start() }
	s, err := m.client().CreateSession(ctx, wire.SessionRequest{Argv: []string{exe}, Env: map[string]string{streamEnv: fmt.Sprint(size)},
		Spool: &wire.SpoolPolicy{OverflowPolicy: wire.SpoolBlock}})
	if err != nil {
		t.Fatal(err)
	}

	c := agentclient.New(dialer)
	t.Cleanup(c.Close)

	lost, notices := 0, 0
	a := agentclient.Attachment{Stdout: got, OnOutputLost: func(from, to int64) { t.Errorf("output from %d to %d is lost", from, to) },
		OnNotice: func(string) { notices++ }}
	for got.at < size/2 { // each attachment starts where the last one ended
		a.ReconnectTimeout = -1
		exit, at, err := c.Attach(ctx, s.ID, got.at, a)
		if ctx.Err() != nil || exit != nil || err == nil {
			t.Fatalf("at %d of %d: %+v, %v (seed %d)", got.at, size, exit, err, seed)
		}
		if at != got.at {
			t.Fatalf("Attach returned offset %d after %d bytes (seed %d)", at, got.at, seed)
		}
		if lost++; len(dialer.cuts) <= cuts/3 {
			break // keep the remaining cuts for the client below, which reconnects by itself
		}
	}

	a.ReconnectTimeout = 0
	var exit any
	for {
		e, _, err := c.Attach(ctx, s.ID, got.at, a)
		if err == nil {
			exit = *e
			if e.Code != 0 || e.SessionHostGone {
				t.Errorf("%+v (seed %d)", *e, seed)
			}
			break
		}
		// Attach does not retry if its first connection fails, so this loop calls it again until the deadline.
		if ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("at %d of %d: %v (seed %d)", got.at, size, err, seed)
		}
	}

	if got.wrong >= 0 || got.at != size {
		t.Errorf("got %d bytes of %d, the first wrong one at %d (seed %d)", got.at, size, got.wrong, seed)
	}
	if len(got.kills) > 0 || lost == 0 {
		t.Errorf("%d kills and %d cuts did not happen, %d attachments were cut (seed %d)", len(got.kills), len(dialer.cuts), lost, seed)
	}
	t.Logf("%d attachments were cut, %d cuts were left, %d notices, %+v", lost, len(dialer.cuts), notices, exit)
}
