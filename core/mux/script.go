package mux

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/core/system/socket"
)

// A script's mux listens on a socket of its own, and new commands find it through Options.ScriptLink. A command that the mux has
// admitted uses the socket directly. It therefore keeps its connections when the mux expires and the link moves to a successor.
// Package server has the rules for that.

const (
	// maxScriptMuxes limits the muxes of one account's scripts. A script that changes its scope with each command would pile them up.
	maxScriptMuxes = 16
	// scriptSocketSuffix matches the end of such a mux's socket, which begins like the shared one.
	scriptSocketSuffix = ".??????"
)

// joinScriptMux makes c a client of its script's mux, and starts one if necessary.
func (c *Client) joinScriptMux(ctx context.Context, o Options) error {
	if c.beginCommand(ctx, o.ScriptLink) == nil {
		return nil
	}

	dir := filepath.Dir(o.ScriptLink)
	unlock, err := lock(ctx, filepath.Join(dir, "script.lock"))
	if err != nil {
		return err
	}
	defer unlock()

	// Another command may have started one meanwhile. A full one needs no successor, which would use up other scripts' places.
	if err := c.beginCommand(ctx, o.ScriptLink); err == nil || errors.Is(err, errHungUp) {
		return err
	}
	if sweepScriptMuxes(ctx, dir) >= maxScriptMuxes {
		return errors.New("too many scripts have a mux")
	}

	path := o.scriptSocketPrefix() + "." + rand.Text()[:len(scriptSocketSuffix)-1]
	if err := o.startDetached(ctx, "--script", path, append(clipath.ScriptMuxEnviron(os.Environ()), o.JobEnv...)); err != nil {
		return err
	}

	os.Remove(o.ScriptLink)
	if err := os.Symlink(filepath.Base(path), o.ScriptLink); err != nil {
		return err
	}
	return c.beginCommand(ctx, o.ScriptLink)
}

func (o Options) scriptSocketPrefix() string { return strings.TrimSuffix(o.SharedSocket, ".sock") }

// beginCommand asks the mux behind the link to serve this command until endCommand.
func (c *Client) beginCommand(ctx context.Context, link string) error {
	path, err := filepath.EvalSymlinks(link)
	if err != nil {
		return err
	}

	conn, err := connect(ctx, path)
	if err != nil {
		return err
	}

	conn.SetDeadline(time.Now().Add(frozenTimeout))
	if _, err := c.exchange(conn, Hello{Op: OpBegin, CommandID: c.commandID}, nil); err != nil {
		conn.Close()
		return err
	}

	c.socket, c.commandConn = path, conn
	return nil
}

// endCommand waits until the mux has stored what it learned for this command, because the job may delete its state next.
func endCommand(conn net.Conn) {
	conn.SetDeadline(time.Now().Add(frozenTimeout))
	socket.CloseWrite(conn)
	io.Copy(io.Discard, conn)
	conn.Close()
}

// sweepScriptMuxes removes the sockets and links of dead muxes, and counts the others. The caller holds the lock.
func sweepScriptMuxes(ctx context.Context, dir string) (running int) {
	for _, path := range globIn(dir, "mux-*"+scriptSocketSuffix) {
		if conn, err := connect(ctx, path); err == nil {
			conn.Close()
			running++
		} else if errors.Is(err, syscall.ECONNREFUSED) {
			os.Remove(path)
		}
	}

	for _, link := range globIn(dir, clipath.ScriptLinkPrefix+"*") {
		if _, err := os.Stat(link); errors.Is(err, fs.ErrNotExist) {
			os.Remove(link)
		}
	}

	return running
}

func globIn(dir, pattern string) []string {
	paths, _ := fs.Glob(os.DirFS(dir), pattern) // the pattern is valid
	for i, name := range paths {
		paths[i] = filepath.Join(dir, name)
	}
	return paths
}

// AskAll sends a request to the shared mux and to those of scripts, without replacing any. It returns the statuses in their
// answers, the shared mux's first. A job with an invitation reaches only its own mux. A mux that fails does not spare the others.
func AskAll(ctx context.Context, o Options, h Hello) (statuses []*wire.MuxStatus, failures error) {
	paths := []string{o.ScriptLink}
	if !o.isJob() {
		dir, prefix := filepath.Split(o.scriptSocketPrefix())
		paths = append([]string{o.SharedSocket}, globIn(dir, prefix+scriptSocketSuffix)...)
	}

	for _, path := range paths {
		s, err := connectIfRunning(ctx, Build{}, path)
		var a *Answer
		if s != nil && err == nil {
			a, err = s.Call(ctx, h)
		}
		if a != nil && a.MuxStatus != nil {
			statuses = append(statuses, a.MuxStatus)
		}
		if hasExited := path != o.SharedSocket && errors.Is(err, errServerGone); !hasExited {
			failures = errors.Join(failures, err)
		}
	}

	return statuses, failures
}

// MergeStatuses returns a status that describes the first process, and has the connections of all.
func MergeStatuses(statuses []*wire.MuxStatus) *wire.MuxStatus {
	merged := wire.MuxStatus{Schema: wire.SchemaMux}
	if len(statuses) > 0 {
		merged = *statuses[0]
	}

	merged.Connections = []wire.MuxConnection{}
	for _, m := range statuses {
		merged.Connections = append(merged.Connections, m.Connections...)
	}
	return &merged
}
