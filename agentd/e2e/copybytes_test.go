//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"net"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// countingDialer counts the bytes of its connections in both directions.
type countingDialer struct {
	cliTarget
	bytes atomic.Int64
}

func (d *countingDialer) Dial(ctx context.Context) (net.Conn, error) {
	conn, err := d.cliTarget.Dial(ctx)
	if err != nil {
		return nil, err
	}
	return countedConn{conn, &d.bytes}, nil
}

type countedConn struct {
	net.Conn
	bytes *atomic.Int64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.bytes.Add(int64(n))
	return n, err
}

func (c countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.bytes.Add(int64(n))
	return n, err
}

func TestCopyCompressesAndSkipsExistingFiles(t *testing.T) {
	tier.NeedLinux(t)
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	dir := t.TempDir()

	sh := func(script string) {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: sh failed: %v, output %s", script, err, out)
		}
	}

	const random, log = 700_000, 3_000_000 // approximate sizes in bytes
	sh(`mkdir src; seq -f 'request %g was served in 12 ms' 100000 >src/log; head -c 500000 /dev/urandom >src/large
		for i in $(seq 40); do head -c 5000 /dev/urandom >src/$i; done`)

	for _, route := range []struct {
		args, to string
		hops     int64
	}{{"DIR/src/. box:DIR/up", "up", 1}, {"box:DIR/src/. DIR/down", "down", 1}, {"box:DIR/src/. other:DIR/over", "over", 2}} {
		wantBytes := func(least, most int64) {
			t.Helper()
			dialer := &countingDialer{cliTarget: cliTarget{m}}
			out, errOut, exit := m.fleetOver(dialer, "", strings.Fields("cp -r --json "+strings.ReplaceAll(route.args, "DIR", dir))...)
			var doc wire.CopyResult
			if err := json.Unmarshal([]byte(out), &doc); err != nil || exit != 0 || doc.Files != 42 || doc.KeptFromResumeBytes != 0 {
				t.Fatalf("%s: exit %d: %s%s", route.args, exit, out, errOut)
			}
			sh("diff -r src " + route.to)
			if got := dialer.bytes.Load() / route.hops; got < least || got > most {
				t.Errorf("%s: sent %d bytes, want %d to %d", route.args, got, least, most)
			}
		}
		wantBytes(random, random+log/10)

		// The damaged file has the right size and time, so only its hash gives it away.
		sh("head -c 5000 /dev/urandom >" + route.to + "/1; touch -r src/1 " + route.to + "/1")
		wantBytes(5000, 20_000)
	}
}
