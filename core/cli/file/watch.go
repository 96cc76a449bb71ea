package file

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
)

type watchOptions struct {
	path           remotePath
	reportExisting bool
	shallow        bool
	resumeToken    string
}

func watchCommand(via reach.Reach) *command.Command {
	var opts watchOptions
	return &command.Command{
		Name:      "watch",
		ArgsUsage: "MACHINE:[PATH]",
		Summary:   "watch a directory or a file, and print its changes",
		Help: `fleet prints a line for each change: created, modified, written (a file that was open for
writing was closed), attributes, removed, or renamed. It prints changes in order, and misses
none after it prints "ready" on standard error. By the time you read a line, the file may have
changed again. --json is the same as --jsonl, because a watch runs indefinitely.

An overflow line means that changes were lost, because there were too many or the connection was
down for too long. After the next "ready", read all files again. With --initial, fleet first
prints an exists line for each existing file, and does so again after an overflow.

If the connection drops, fleet reconnects. The agent buffers changes for two minutes. --from
resumes after a given event; --jsonl prints each event's token.

Each directory uses one of the account's inotify watches (fs.inotify.max_user_watches). The
kernel does not report changes made through a memory mapping, or by another host on a shared
file system.`,
		MinArgs: 1, MaxArgs: 1,
		Positional: []*string{&opts.path.raw},
		Flags: command.Flags{
			command.Bool(new(bool), "jsonl", "print JSON Lines, one for each change").Alias("json"), // see command.Call.JSONLines
			command.Bool(&opts.reportExisting, "initial", "first print the existing files"),
			command.Bool(&opts.shallow, "shallow", "do not watch subdirectories"),
			command.String(&opts.resumeToken, "from", "", "resume after the event with this `TOKEN`"),
			opts.path.workspace.Flag(),
		},
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runWatch(ctx, c, via, opts) }),
	}
}

func runWatch(ctx context.Context, c *factory.Call, via reach.Reach, opts watchOptions) error {
	if err := opts.path.check(true); err != nil {
		return err
	}

	agent, path, err := opts.path.connectAndResolve(ctx, c, via)
	if err != nil {
		return err
	}
	defer agent.Close()

	printer := eventPrinter{agent.MachineCall}
	watching := agentclient.WatchOptions{Path: path, Shallow: opts.shallow, ReportExisting: opts.reportExisting,
		ResumeToken: opts.resumeToken, OnNotice: printer.printNote}
	err = agent.Watch(ctx, watching, printer.print)
	return quietOnClosedPipe(err)
}

// eventPrinter prints the events of a watch on one machine.
type eventPrinter struct{ machineCall *fanout.MachineCall }

func (p eventPrinter) printNote(text string) {
	p.machineCall.Notef("fleet: %s: %s", phrase.MachineNameOrID(p.machineCall.Name, p.machineCall.ID), text)
}

func (p eventPrinter) print(ev wire.WatchEvent) error {
	if p.machineCall.JSONLines {
		ev.Schema = wire.SchemaWatch
		ev.Machine = p.machineCall.ID
		return p.machineCall.Stdout.WriteJSON(p.machineCall.Stdout.Raw(), p.machineCall.WithIDAndName(ev), false)
	}

	switch ev.Event {
	case wire.WatchReady:
		p.printNote("ready: watching " + string(ev.WatchedRoot))
		return nil
	case wire.WatchEnded:
		return nil // the error is printed when the command ends
	}

	_, err := p.machineCall.Stdout.Println(eventText(ev))
	return err
}

// eventText formats an event as a line of text.
func eventText(ev wire.WatchEvent) string {
	path := string(ev.Path)
	if path == "" {
		path = "."
	}
	if ev.IsDirectory {
		path += "/"
	}

	switch {
	case ev.Event == wire.WatchOverflow:
		return fmt.Sprintf("%-10s  (%s) changes were lost: read all files again", ev.Event, ev.Reason)
	case ev.Event == wire.WatchUnwatched:
		return fmt.Sprintf("%-10s  %s (%s)", ev.Event, path, ev.Reason)
	case ev.FromPath != "":
		return fmt.Sprintf("%-10s  %s -> %s", ev.Event, string(ev.FromPath), path)
	}

	return fmt.Sprintf("%-10s  %s", ev.Event, path)
}
