package agentcmd

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

func fileWatchCommand(via reach.Reach) *command.Command {
	return &command.Command{Name: "watch", Args: "MACHINE:[PATH]", Summary: "watch a directory or a file, and print its changes", Min: 1, Max: 1,
		Help: `fleet prints a line for each change: created, modified, written (a file that was open for
writing was closed), attributes, removed, or renamed. It prints changes in order, and misses
none after it prints "ready" on standard error. When you read a line, the file may have changed
again. --json means the same as --jsonl, because a watch does not end.

A line with overflow means that changes were lost, because there were too many or because the
connection was lost for too long. After the next "ready", read all files again. With
--initial, fleet first prints each existing file as exists, and does so again after an
overflow.

After a lost connection, fleet connects again. The agent keeps the changes for two minutes.
--from continues after an event, which --jsonl prints with its token.

Each directory uses one of the watches of the account (fs.inotify.max_user_watches). The
kernel does not report changes through a memory mapping, or changes that another computer
makes on a shared file system.`,
		Flags: command.Flags{
			command.Bool(nil, "jsonl", "print JSON Lines, one for each change").Alias("json"),
			command.Bool(nil, "initial", "first print the existing files"),
			command.Bool(nil, "shallow", "do not watch subdirectories"),
			command.String(nil, "from", "", "continue after the event with this `TOKEN`")},
		Run: onPath(via, nil, fileWatch)}
}

func fileWatch(ctx context.Context, c *command.Call, m fanout.Machine, a *agentclient.Client, path string) error {
	note := func(text string) { c.Notef("fleet: %s: %s", view.MachineName(m.Name, m.ID), text) }
	err := a.Watch(ctx, agentclient.Watching{Path: path, Shallow: c.Bool("shallow"), Initial: c.Bool("initial"), From: c.String("from"), Notice: note},
		func(ev wire.WatchEvent) error {
			if c.JSONLines {
				ev.Schema, ev.Machine = wire.SchemaWatch, m.ID
				return command.WriteJSON(c.Stdout.Raw(), ev, false)
			}
			switch ev.Event {
			case wire.WatchReady:
				note("ready: watching " + string(ev.Root))
				return nil
			case wire.WatchEnded:
				return nil // the error is printed when the command ends
			}
			_, err := c.Stdout.Println(changed(ev))
			return err
		})
	if errors.Is(err, syscall.EPIPE) {
		return &command.Exit{Status: 128 + int(syscall.SIGPIPE)}
	}
	return err
}

// changed formats an event as a line of text.
func changed(ev wire.WatchEvent) string {
	path := string(ev.Path)
	if path == "" {
		path = "."
	}
	if ev.Directory {
		path += "/"
	}
	switch {
	case ev.Event == wire.WatchOverflow:
		return fmt.Sprintf("%-10s  (%s) changes were lost: read all files again", ev.Event, ev.Reason)
	case ev.Event == wire.WatchUnwatched:
		return fmt.Sprintf("%-10s  %s (%s)", ev.Event, path, ev.Reason)
	case ev.From != "":
		return fmt.Sprintf("%-10s  %s -> %s", ev.Event, string(ev.From), path)
	}
	return fmt.Sprintf("%-10s  %s", ev.Event, path)
}
