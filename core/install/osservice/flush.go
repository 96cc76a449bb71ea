package osservice

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// flushTimeout limits the wait for the machine's disks.
const flushTimeout = 2 * time.Minute

// flushScript flushes the file systems of its arguments, and every writable file system on a local disk. It leaves
// other network file systems alone, because a server that is gone would block it. If that is not possible, for example
// on macOS or below a mount point that the account cannot open, it flushes everything.
const flushScript = `
[ -r /proc/self/mounts ] || exec sync
while read -r source dir type options _; do
  case $options in rw*) ;; *) continue ;; esac
  case $source:$type in /dev/* | *:zfs | *:ubifs | *:jffs2) set -- "$@" "$(printf %b "$dir")" ;; esac
done </proc/self/mounts
sync -f -- / "$@" 2>/dev/null || sync`

// SyncFileSystems writes to disk what fleet and the service manager have changed for the service (R6). It flushes whole file
// systems, because only the service manager knows where it keeps a link, a linger file or a crontab. A plugin
// therefore needs no flush of its own.
func SyncFileSystems(ctx context.Context, h sdk.Host) error {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()

	facts, err := h.Facts(ctx)
	if err != nil {
		return err
	}

	r, err := h.Run(ctx, sdk.Command{Argv: []string{"/bin/sh", "-c", flushScript, "sh", facts.Home, facts.DataDir}})
	if err == nil && r.Exit != 0 {
		err = errors.New(outputTail(r.Stderr))
	}
	if err != nil {
		return fmt.Errorf("cannot flush the machine's disks: %w", err)
	}

	return nil
}
