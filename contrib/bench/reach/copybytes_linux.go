package main

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// copyBytes compares the bytes that fleet cp and rsync -z send over an open SSH connection, in both directions. The tree is
// this repository's core/cli and core/workstation, so it must run in the root of a checkout.
func copyBytes(ctx context.Context, b *bench) error {
	return withCopier(ctx, b, func(c copier) error {
		if err := c.setDistance(lab.Distance{RoundTrip: time.Microsecond}); err != nil { // only a link with a distance counts
			return err
		}

		const prepare = `mkdir tree; cp -R "$repo/core/cli" "$repo/core/workstation" tree
			seq -f 'Dec 30 09:00:00 box app[123]: request %g served in 12 ms' 185000 >log; fleet cp log box:log`
		if err := c.shell(prepare); err != nil {
			return err
		}

		for _, row := range []struct{ name, before, fleet, rsync string }{
			{"a log from the host", "true", "fleet cp box:log log1", "rsync -az box:log log2"},
			{"a source tree to the host", "true", "fleet cp -r tree/. box:tree1", "rsync -az tree/ box:tree2"},
			{"the same after one file changed", "echo // >>tree/cli/file/cp.go", "fleet cp -r tree/. box:tree1", "rsync -az tree/ box:tree2"},
		} {
			var after [3]int64
			for i, script := range []string{row.before, row.fleet, row.rsync} {
				if err := c.shell(script); err != nil {
					return err
				}
				after[i] = c.link.Bytes()
			}
			fmt.Printf("%s: fleet cp %d bytes, rsync -z %d bytes\n", row.name, after[1]-after[0], after[2]-after[1])
		}

		return nil
	})
}

// shell runs a script in the benchmark's directory, with rsync set up to use the open SSH connection.
func (c copier) shell(script string) error {
	return c.do("sh", "-ec", fmt.Sprintf("repo=$PWD; cd %s; export RSYNC_RSH='ssh -F %s'; %s", c.dir, c.file, script))
}
