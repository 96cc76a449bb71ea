package agentcmd

import (
	"context"
	"errors"
	"net"
	"path"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/socket"
	"fleet.example/fleet/core/tree"
	"fleet.example/fleet/core/wire"
)

func cpCommand(via reach.Reach) *command.Command {
	return &command.Command{Name: "cp", Args: "SRC… DST", Summary: "copy files to, from and between machines",
		Help: `SRC and DST are MACHINE:PATH or a local path. At least one must be on a machine. On a
machine, a relative path starts in the account's home directory, and MACHINE: is that
directory. Write ./ before a local path that has a colon before the first slash.

If DST is a directory, the copy goes into it under the last name of SRC. Otherwise DST is
the name of the copy. If SRC ends with /., the contents of the directory are copied.
Several sources need an existing directory as DST.

With a selector or --all, DST is :PATH, and every selected machine gets the copy:

  fleet cp -l env=prod app.conf :app.conf

New files and directories get the times of SRC, and its permissions without setuid, setgid
and sticky bits. An overwritten file keeps its mode, owner and attributes. With -r, fleet
copies symbolic links as links. It reports FIFOs, sockets and devices and leaves them out. A
file appears whole or not at all.

If the connection is lost, fleet connects again and continues. If you interrupt the copy of
a large file, the same command continues it later.`,
		Min: 2, Max: -1,
		Flags: append(append(command.JSONFlags(true), workspacePathFlag(),
			command.Bool(nil, "r", "copy directories with all their contents").Alias("recursive")), copySpec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error { return runCp(ctx, c, via) }}
}

// checkPlaces checks the arguments and the local files before fleet connects to a machine.
func checkPlaces(src, dst *copyPlace, recursive bool) error {
	for _, p := range []*copyPlace{src, dst} {
		if p.Machine != "" {
			if err := fanout.CheckWord(p.Machine); err != nil && !strings.HasPrefix(p.word, ":") {
				return err
			}
		} else if p.path == "" {
			return fault.Usagef("a path is empty")
		}
	}
	switch {
	case src.Machine == "":
		s, err := tree.OpenSource(tree.Local{}, src.path, recursive)
		if err != nil {
			return localError(err)
		}
		s.Close()
	case dst.Machine == "":
		d, err := tree.OpenDestination(tree.Local{}, dst.path, src.base(), "")
		if err != nil {
			return localError(err)
		}
		d.Close()
	}
	return nil
}

// localError gives an error about a local file the general exit code 1. Exit code 5 (not found) is reserved
// for things that are missing at the plane or on a machine.
func localError(err error) error {
	final := refused(err)
	if final == nil {
		return err
	}
	if f := fault.Of(final); f.Exit == fault.NotFound {
		f.Exit = fault.Failure
		return f
	}
	return final
}

// copyPlace is the source or the destination of a copy.
type copyPlace struct {
	word    string // the argument as the person typed it
	Machine string // "" for a local path
	path    string

	copyAgent
	at string // the path, resolved against the workspace if -w is set
	id string // wire.TreeRequest.ID; differs between source and destination, which may be on the same machine
	as string // wire.TreeInside or wire.TreeNamed; "" until the destination has been examined
}

// ParsePlace distinguishes MACHINE:PATH from a local path, as scp does.
func ParsePlace(word string) *copyPlace {
	colon, slash := strings.IndexByte(word, ':'), strings.IndexByte(word, '/')
	if colon <= 0 || slash >= 0 && slash < colon {
		return &copyPlace{word: word, path: word}
	}
	return &copyPlace{word: word, Machine: word[:colon], path: word[colon+1:]}
}

// base returns the last element of the path, or "." if only the directory's contents are to be copied. The
// result depends only on the command line, so a machine cannot influence it.
func (p *copyPlace) base() string {
	trimmed := strings.TrimRight(p.path, "/")
	switch b := path.Base(trimmed); {
	case trimmed == "", strings.HasSuffix(trimmed, "/."), strings.HasSuffix(trimmed, "/.."), b == ".", b == "..", p.Machine != "" && trimmed == "~":
		return "."
	default:
		return b
	}
}

// maxProblems limits how many problems the JSON output lists.
const maxProblems = 1000

// copyRun holds the state for copying one source.
type copyRun struct {
	call     *command.Call
	src, dst *copyPlace
	show     *copyProgress

	mu       sync.Mutex
	failed   int64
	problems []wire.CopyProblem
	said     map[wire.CopyProblem]bool // problems already printed, so that a retry does not repeat them
	reached  int64                     // the progress of this attempt: copied files plus copied bytes
	furthest int64                     // the highest value of "reached" in any earlier attempt
}

// uselessTries is the minimum number of consecutive attempts without progress before fleet gives up. A timeout alone
// could expire too early, because each attempt first spends time comparing the files already copied.
const uselessTries = 5

// attempts runs the copy, and retries whenever the connection is lost. It returns when the copy is complete or
// refused, or has made no progress for too long.
func (r *copyRun) attempts(ctx context.Context) (tree.Result, error) {
	var since time.Time // when an attempt last made progress
	useless := 0
	for n := 0; ; n++ {
		r.mu.Lock()
		r.reached, r.failed, r.problems = 0, 0, r.problems[:0] // reset the counters for each attempt
		r.mu.Unlock()
		result, begun, err := r.attempt(ctx, n > 0)
		switch {
		case err == nil:
			return result, nil
		case ctx.Err() != nil:
			return result, ctx.Err()
		}
		if final := refused(err); final != nil {
			return result, final
		}
		if n == 0 && !begun {
			return result, err
		}
		r.mu.Lock()
		fresh := r.reached > r.furthest || since.IsZero()
		r.furthest = max(r.furthest, r.reached)
		r.mu.Unlock()
		useless++
		if fresh {
			since, useless = time.Now(), 0
			r.note("connection lost, connecting again: " + err.Error())
		}
		if time.Since(since) > agentclient.DefaultPatience && useless >= uselessTries {
			return result, fault.New(fault.Unreachable, "agent_unreachable", "copy interrupted: %w", err).
				WithHint("run the same command again to resume the copy")
		}
		select {
		case <-ctx.Done():
			return result, ctx.Err()
		case <-time.After(min(time.Duration(n+1)*200*time.Millisecond, 5*time.Second)):
		}
	}
}

// refused returns the error to report if err is permanent, or nil if a retry might succeed.
func refused(err error) error {
	if e := new(wire.Refusal); errors.As(err, &e) {
		return fault.Of(agentclient.Refusal(wire.ErrorDetail{Code: e.Code, Message: e.Msg})).WithHint("%s", e.Hint)
	}
	if errors.Is(err, tree.ErrMalformed) {
		return fault.New(fault.Failure, wire.CodeBadRequest, "%w", err)
	}
	var f *fault.Error
	if errors.As(err, &f) && f.Exit != fault.Unreachable {
		return err
	}
	return nil
}

// copyDelegator is a Target that can delegate a copy attempt to fleet-host. Because fleet-host owns the SSH
// connection, the data then bypasses this process.
type copyDelegator interface {
	DelegateCopy(ctx context.Context, c agentclient.Copy) (o agentclient.CopyOutcome, done bool, err error)
}

// attempt tries the copy once. The result "begun" reports whether the machines were reached.
func (r *copyRun) attempt(ctx context.Context, again bool) (_ tree.Result, begun bool, err error) {
	recursive := r.call.Bool("r")
	ask := func(p *copyPlace, op, base string) wire.TreeRequest {
		return wire.TreeRequest{Op: op, ID: p.id, Path: wire.Bytes(p.at), Base: wire.Bytes(base),
			As: p.as, From: r.src.id, Recursive: recursive, Again: again}
	}
	c := agentclient.Copy{Trouble: r.trouble, Progress: r.progress}
	far := r.dst
	switch {
	case r.src.Machine == "":
		if c.Source, err = tree.OpenSource(tree.Local{}, r.src.path, recursive); err != nil {
			return tree.Result{}, false, err
		}
		defer c.Source.Close()
		r.show.total(c.Source.Size())
		c.Request = ask(r.dst, wire.TreeReceive, r.src.base())
	case r.dst.Machine == "":
		if c.Destination, err = tree.OpenDestination(tree.Local{}, r.dst.path, r.src.base(), r.dst.as); err != nil {
			return tree.Result{}, false, err
		}
		defer c.Destination.Close()
		r.dst.as = c.Destination.As()
		far = r.src
		c.Request = ask(r.src, wire.TreeSend, "")
	default:
		return r.relay(ctx, ask)
	}
	var o agentclient.CopyOutcome
	var done bool
	if by, ok := far.target.(copyDelegator); ok {
		o, done, err = by.DelegateCopy(ctx, c)
	}
	if !done {
		o, err = c.Run(ctx, far.client)
	}
	if o.As != "" {
		far.as = o.As
	}
	return o.Result, o.Begun, err
}

// relay copies from one machine to another.
func (r *copyRun) relay(ctx context.Context, ask func(p *copyPlace, op, base string) wire.TreeRequest) (_ tree.Result, begun bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	var from, to net.Conn
	for sum := wire.TreeSumXXH64; to == nil; {
		send, receive := ask(r.src, wire.TreeSend, ""), ask(r.dst, wire.TreeReceive, r.src.base())
		var sends, receives agentclient.TreeAnswer
		send.Sum = sum
		if from, sends, err = r.src.client.Tree(ctx, send); err != nil {
			return tree.Result{}, false, err
		}
		receive.Sum = sends.Sum
		if to, receives, err = r.dst.client.Tree(ctx, receive); err != nil {
			from.Close()
			return tree.Result{}, false, err
		}
		r.dst.as = receives.As
		if receives.Sum != sends.Sum { // the receiver does not support XXH64; try again with SHA-256
			from.Close()
			to.Close()
			to, sum = nil, ""
		}
	}
	result, err := tree.Relay(ctx, from, to, tree.RelayOptions{Trouble: r.trouble, Progress: r.progress, WantsLanes: func() {
		wg.Go(func() {
			agentclient.WidenCopy(ctx, []agentclient.CopyPlace{{Client: r.src.client, ID: r.src.id}, {Client: r.dst.client, ID: r.dst.id}}, func(lanes []net.Conn) error {
				wg.Go(func() {
					stop := context.AfterFunc(ctx, func() { lanes[0].Close(); lanes[1].Close() })
					defer stop()
					defer lanes[1].Close()
					defer lanes[0].Close()
					socket.Splice(lanes[0], lanes[1])
				})
				return nil
			})
		})
	}})
	return result, true, err
}

// trouble records and reports that a file could not be copied.
func (r *copyRun) trouble(p wire.CopyProblem) {
	r.mu.Lock()
	r.failed++
	if len(r.problems) < maxProblems {
		r.problems = append(r.problems, p)
	}
	first := !r.said[p] && len(r.said) < maxProblems
	if first {
		r.said[p] = true
	}
	r.mu.Unlock()
	if first && !r.call.WantsJSON() {
		r.note(p.Message)
	}
}

func (r *copyRun) note(text string) {
	r.show.done()
	r.call.Notef("fleet cp: %s", text)
}

func (r *copyRun) progress(files, bytes int64) {
	r.mu.Lock()
	r.reached = files + bytes
	r.mu.Unlock()
	r.show.at(files, bytes)
}
