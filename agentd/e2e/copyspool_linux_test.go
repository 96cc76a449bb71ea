//go:build integration

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// spoolDialer stalls a copy within the file "large", and breaks it once the earlier sources are confirmed as flushed.
type spoolDialer struct {
	cliTarget
	broken  context.Context
	consume func() // empties the spool, and ends "broken"

	losesConfirmation bool // the connection breaks just before the client receives it
}

func (d *spoolDialer) Dial(ctx context.Context) (net.Conn, error) {
	conn, err := d.cliTarget.Dial(ctx)
	if err != nil || d.broken.Err() != nil {
		return conn, err
	}
	return &spoolConn{Conn: conn, d: d}, nil
}

type spoolConn struct {
	net.Conn
	d             *spoolDialer
	read, written []byte
}

// checkpointEnd ends a Flushed frame with one problem before "large".
const checkpointEnd = "\x00\x00\x00\x00\x00\x00\x00\x01large"

// interfere stalls or breaks the connection, depending on one direction's traffic so far.
func (c *spoolConn) interfere(traffic []byte) {
	switch {
	case bytes.Contains(traffic, []byte(checkpointEnd)):
		c.d.consume()
		c.Close()
	case len(traffic) > 1<<20:
		<-c.d.broken.Done()
		c.Close()
	}
}

func (c *spoolConn) Read(p []byte) (int, error) {
	c.interfere(c.read)
	n, err := c.Conn.Read(p)
	c.read = append(c.read, p[:n]...)

	if _, rest, found := bytes.Cut(c.read, []byte(checkpointEnd)); found && c.d.losesConfirmation {
		n = max(0, n-len(rest)-1)
	}
	return n, err
}

func (c *spoolConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(bytes.Replace(p, []byte(`"compress":true`), []byte(`"compress":null`), 1))
	c.written = append(c.written, p...)
	c.interfere(c.written)
	return n, err
}

func TestReconnectedCopyOmitsFlushedSources(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	for _, c := range []struct {
		name, from, to    string
		losesConfirmation bool
	}{
		{"upload", "", "box:", false},
		{"unconfirmed upload", "", "box:", true},
		{"download", "box:", "", false},
		{"between machines", "box:", "other:", false},
		{"unconfirmed between machines", "box:", "other:", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			sh := func(script string) {
				if out, err := exec.Command("sh", "-ec", `cd "$0"; `+script, dir).CombinedOutput(); err != nil {
					t.Errorf("%s: %v: %s", script, err, out)
				}
			}
			sh(`mkdir -p tree consumed spool/early spool/late; echo x | tee job early late tree/file; ln -s job link
				head -c 4000000 /dev/urandom >large`)

			broken, breakCopy := context.WithTimeout(t.Context(), 2*time.Minute)
			defer breakCopy()
			consume := sync.OnceFunc(func() {
				sh("mv spool/job spool/tree spool/link consumed")
				breakCopy()
			})

			args := strings.ReplaceAll("cp -r --json @job @early @tree @link @large @late ", "@", c.from+dir+"/") + c.to + dir + "/spool"
			out, errOut, exit := m.fleetOver(&spoolDialer{cliTarget{m}, broken, consume, c.losesConfirmation}, "", strings.Fields(args)...)

			var doc wire.CopyResult
			if err := json.NewDecoder(strings.NewReader(out)).Decode(&doc); err != nil || exit != 3 {
				t.Fatalf("got exit %d, want 3: %v: %s%s", exit, err, out, errOut)
			}
			if doc.Files != 3 || doc.Directories != 1 || doc.Symlinks != 1 || doc.Bytes != 4000004 {
				t.Errorf("got %s, want each source counted once", out)
			}
			if doc.Failed != 2 || len(doc.Problems) != 2 || doc.Problems[0] == doc.Problems[1] {
				t.Errorf("got %s, want one problem each for early and late", out)
			}

			sh("cmp large spool/large; cmp job consumed/job; diff -r tree consumed/tree")
			for _, name := range []string{"job", "tree", "link"} {
				if _, err := os.Lstat(dir + "/spool/" + name); err == nil {
					t.Errorf("%s was delivered twice", name)
				}
			}
		})
	}
}
