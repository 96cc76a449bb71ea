//go:build integration

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// groupDialer counts requests for copies. With isOld, the agent refuses groups, as an older one does.
type groupDialer struct {
	cliTarget
	isOld  bool
	copies atomic.Int64
}

func (d *groupDialer) Dial(ctx context.Context) (net.Conn, error) {
	conn, err := d.cliTarget.Dial(ctx)
	if err != nil {
		return nil, err
	}
	return groupConn{conn, d}, nil
}

type groupConn struct {
	net.Conn
	d *groupDialer
}

func (c groupConn) Write(p []byte) (int, error) {
	if bytes.HasPrefix(p, []byte("POST "+wire.PathTree)) {
		c.d.copies.Add(1)
	}
	if c.d.isOld {
		p = bytes.Replace(p, []byte(`"op":"group"`), []byte(`"op":"other"`), 1)
	}
	return c.Conn.Write(p)
}

func TestGroupedCopyEqualsSeparateCopies(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	dir := t.TempDir()
	sh := func(script string) string {
		out, err := exec.Command("sh", "-ec", `cd "$0"; `+script, dir).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return string(out)
	}
	sh(`mkdir -p x/tree/sub y; echo a >x/a; echo b >y/b; echo c >x/tree/sub/c; echo same >x/same; echo t >x/taken; : >y/empty
		chmod 4751 x/a; head -c 300000 /dev/urandom >y/large; ln -s ../x/a y/link; ln -s ../x/tree y/dirlink
		mkfifo y/pipe; ln -s /proc/version y/proc`)

	const files = "@x/a @y/b @x/same @y/empty @y/large @y/link"
	elapsed := regexp.MustCompile(`"elapsed_s": *[^,}]*`)
	for _, c := range []struct {
		name, from, args string
		exit             int
		requests         int64 // 0 if the group is refused
	}{
		{"upload", "", files + " @y/proc box:DIR/to", 0, 1},
		{"upload in place", "", "--in-place " + files + " box:DIR/to/", 0, 1},
		{"upload of trees", "", "-r " + files + " @x/tree @y/dirlink/ box:DIR/to", 0, 1},
		{"directory in the way", "", "@x/taken @x/a box:DIR/to/", 3, 1},
		{"download", "box:", "-r " + files + " @x/tree @y/dirlink DIR/to", 0, 1},
		{"bad sources", "box:", "@none @x/tree @x/a @y/pipe DIR/to", 3, 1},
		{"errors on both sides of a download", "box:", "@x/taken @none @x/a @y/pipe DIR/to/", 3, 1},
		{"errors on both machines", "box:", "@x/taken @none @x/a @y/pipe other:DIR/to/", 3, 2},
		{"no good source", "box:", "@none @neither DIR/to", 3, 1},
		{"between machines", "box:", "-r " + files + " @x/tree other:DIR/to", 0, 2},
		{"into itself", "box:", "-r @x/a @to other:DIR/to/taken", 3, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := strings.NewReplacer("@", c.from+dir+"/", "DIR", dir).Replace("cp --json " + c.args)
			run := func(d *groupDialer) string {
				sh("rm -rf to; mkdir -p to/taken; echo old >to/b; chmod 600 to/b; touch -d @1 to/b; cp -p x/same to")
				out, errOut, exit := m.fleetOver(d, "", strings.Fields(args)...)
				if exit != c.exit {
					t.Errorf("got exit %d, want %d: %s%s", exit, c.exit, out, errOut)
				}
				tree := sh(`find to -printf '%p %y %m %l\n' -type f -exec cksum {} + ! -name proc -printf '%p %T@\n' | sort`)
				return fmt.Sprintln(elapsed.ReplaceAllString(out, ""), errOut, tree)
			}

			old, current := &groupDialer{cliTarget: cliTarget{m}, isOld: true}, &groupDialer{cliTarget: cliTarget{m}}
			if want, got := run(old), run(current); got != want {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
			if got := current.copies.Load(); c.requests > 0 && (got != c.requests || old.copies.Load() <= got) {
				t.Errorf("got %d requests, and %d without groups; want %d, and more", got, old.copies.Load(), c.requests)
			}
		})
	}
}
