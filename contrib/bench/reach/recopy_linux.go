package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// recopiedTree is the path of a large tree. If it is empty, the source of Go's standard library is used.
type recopiedTree string

// measure compares fleet cp with rsync -az when the destination exists, at a round trip of 100 ms and 20 Mbit/s.
func (tree recopiedTree) measure(ctx context.Context, b *bench) error {
	if tree == "" {
		root, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
		if err != nil {
			return err
		}
		tree = recopiedTree(strings.TrimSpace(string(root)) + "/src")
	}
	if err := b.do("sh", "-ec", `cp -R "$0/." "$1"; chmod -R u+w "$1"`, string(tree), b.dir+"/tree"); err != nil {
		return err
	}

	return withCopier(ctx, b, func(c copier) error {
		if err := c.reconnectAt(lab.Distance{RoundTrip: roundTrip, BytesPerSecond: slowBytes}); err != nil {
			return err
		}
		for _, row := range []struct{ name, before string }{
			{"into an empty directory", "$RSYNC_RSH box 'rm -rf copy; mkdir copy'"},
			{"unchanged", "true"},
			{"with new times", "find tree -type f -exec touch {} +"},
		} {
			if err := c.recopy(row.name, row.before); err != nil {
				return err
			}
		}
		return nil
	})
}

// recopy prints each tool's median time, and the bytes of its last copy.
func (c copier) recopy(name, before string) error {
	const rounds = 3
	moved := map[string]int64{}
	tool := func(command string) line {
		return line{command + ", " + name, func() error {
			start := c.link.Bytes()
			err := c.shell(command + " tree/. box:copy")
			moved[command] = c.link.Bytes() - start
			return err
		}}
	}
	prepare := func() error {
		time.Sleep(time.Second) // rsync compares times in whole seconds
		return c.shell(before + "; sync")
	}

	if err := turnsApart(rounds, prepare, tool("rsync -az"), tool("fleet cp -r")); err != nil {
		return err
	}
	fmt.Printf("%s: fleet cp %d bytes, rsync -az %d bytes\n", name, moved["fleet cp -r"], moved["rsync -az"])
	return nil
}
