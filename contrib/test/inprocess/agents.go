package inprocess

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/cli/agent"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/cli/file"
	"fleet.example/fleet/core/cli/session"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// Agents simulates the agents of all machines that have a link. The agent of db-9 is down.
type Agents struct {
	*Plane
	server *httptest.Server

	Opened []string // names of the machines to which commands have connected
}

// NewAgents starts a plane and the agents of its machines web-1, web-2 and db-9.
func NewAgents(t *testing.T) *Agents {
	a := &Agents{Plane: NewPlane(t)}
	a.Machines = a.Machines[:1:1]
	for i, name := range []string{"db-9", "web-2"} {
		m := clitest.Machines()[0]
		m.ID, m.Name = strings.Replace(clitest.IDWeb, "aaa", fmt.Sprintf("bb%d", i+2), 1), name
		a.Machines = append(a.Machines, m)
	}

	for _, m := range a.Machines {
		if err := a.State().Links().Save(t.Context(), localstate.Link{MachineID: m.ID, MachineName: m.Name, Host: m.Name + ".example"}); err != nil {
			t.Fatal(err)
		}
	}

	mux := http.NewServeMux()
	status := func(state string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			json.NewEncoder(w).Encode(wire.AgentStatus{Schema: wire.SchemaAgent, State: state, Machine: r.Header.Get("Authorization")[len("Bearer "):]})
		}
	}

	mux.HandleFunc("GET "+wire.PathIdentity, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") })
	mux.HandleFunc("GET "+wire.PathStatus, status("running"))
	mux.HandleFunc("POST "+wire.PathStop, status("stopped"))
	mux.HandleFunc("POST "+wire.PathUndrain, status("running"))

	mux.HandleFunc("GET "+wire.PathSessions, func(w http.ResponseWriter, r *http.Request) {
		json.NewEncoder(w).Encode(wire.Sessions{Schema: wire.SchemaSessions, Sessions: []wire.Session{
			{
				ID:              "s_aaaaaaaaaa",
				Machine:         r.Header.Get("Authorization")[len("Bearer "):],
				Argv0:           "make",
				State:           wire.SessionRunning,
				StartedAt:       *clitest.At("2026-01-02T03:04:05Z"),
				UptimeS:         90,
				AttachedClients: 1,
				PID:             7,
			},
			{
				ID:        "s_bbbbbbbbbb",
				Argv0:     "a-program-with-a-name-that-goes-on-and-on",
				State:     wire.SessionExited,
				StartedAt: *clitest.At("2026-01-02T03:04:05Z"),
				UptimeS:   3,
				Exit:      &wire.SessionExit{Code: 137, Signal: "KILL", At: *clitest.At("2026-01-02T03:04:08Z")},
			}}})
	})

	mux.HandleFunc("GET "+wire.PathLogs, func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, "last %s\nand\xff", r.FormValue("n")) })
	files := []wire.FileInfo{
		{
			Name:       "notes.txt",
			Path:       "/home/deploy/notes.txt",
			Type:       wire.FileRegular,
			Size:       1234,
			Mode:       "0644",
			UID:        1000,
			GID:        1000,
			ModifiedAt: *clitest.At("2026-01-02T03:04:05Z"),
			ETag:       "0a1b2c",
		},
		{
			Name:       "\xff",
			Path:       "/home/deploy/\xff",
			Type:       wire.FileFIFO,
			Mode:       "0600",
			UID:        1000,
			GID:        100,
			ModifiedAt: *clitest.At("2026-01-02T03:04:05Z"),
			ETag:       "0a1b2d",
		},
		{
			Name:       "current",
			Path:       "/home/deploy/current",
			Type:       wire.FileSymlink,
			Size:       8,
			Mode:       "0777",
			ModifiedAt: *clitest.At("2026-01-02T03:04:05Z"),
			LinkTarget: "releases",
			ETag:       "0a1b2e",
		},
	}

	mux.HandleFunc("GET "+wire.PathFiles+"{path...}", func(w http.ResponseWriter, r *http.Request) {
		enc := json.NewEncoder(w)
		if r.PathValue("path") == "notes.txt" {
			i := files[0]
			i.Schema = wire.SchemaFile
			enc.Encode(i)
			return
		}

		if r.URL.Query().Has("stat") {
			enc.Encode(wire.FileInfo{Schema: wire.SchemaFile, Path: "/home/deploy", Name: "deploy", Type: wire.FileDirectory})
			return
		}

		for i := range files {
			enc.Encode(wire.DirListingLine{File: &files[i]})
		}

		if r.PathValue("path") != "cut" {
			enc.Encode(wire.DirListingLine{End: true})
		}
	})

	mux.HandleFunc("DELETE "+wire.PathFiles+"{path...}", func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusConflict)
		json.NewEncoder(w).Encode(wire.Error{Error: wire.ErrorDetail{Code: wire.CodeNotEmpty, Message: "the directory is not empty"}})
	})

	mux.HandleFunc("GET "+wire.PathWatch, func(w http.ResponseWriter, r *http.Request) {
		enc := json.NewEncoder(w)
		for i, ev := range []wire.WatchEvent{
			{Event: wire.WatchReady, WatchedRoot: "/home/deploy"},
			{Event: wire.WatchCreated, Path: "src", IsDirectory: true},
			{Event: wire.WatchCreated, Path: "src/\xff\x1b[2J"},
			{Event: wire.WatchRenamed, FromPath: "src/a", Path: "src/b"},
			{Event: wire.WatchAttributes, IsDirectory: true},
			{Event: wire.WatchUnwatched, Path: "src/secret", IsDirectory: true, Reason: wire.UnwatchedForbidden},
			{Event: wire.WatchOverflow, Reason: wire.OverflowKernel},
			{Event: wire.WatchEnded, Error: &wire.ErrorDetail{
				Code:    wire.CodeWatchLimit,
				Message: "cannot watch /home/deploy/x: too many watches",
				Hint:    "raise it",
			}},
		} {
			ev.ResumeToken = fmt.Sprintf("%s.%d", cmp.Or(r.FormValue("from"), r.FormValue("path")), i+1)
			enc.Encode(ev)
		}
	})

	a.server = httptest.NewServer(mux)
	t.Cleanup(a.server.Close)
	return a
}

type fakeTarget struct {
	a *Agents
	m lookup.Machine
}

func (t fakeTarget) ID() string   { return t.m.ID }
func (t fakeTarget) Name() string { return t.m.Name }
func (t fakeTarget) Close() error { return nil }

func (t fakeTarget) Dial(ctx context.Context) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", t.a.server.Listener.Addr().String())
}

func (t fakeTarget) Token(context.Context, bool) (secret.Text, error) {
	return secret.FromString(t.m.ID), nil
}

func (t fakeTarget) StartOrStopAgent(context.Context, string) (*wire.AgentStatus, error) {
	return &wire.AgentStatus{Schema: wire.SchemaAgent, State: "running", Machine: t.m.ID}, nil
}

func (fakeTarget) AwaitSignOfLife(context.Context) error { return nil }

func (a *Agents) open(_ context.Context, c *factory.Call, m lookup.Machine) (reach.Target, error) {
	if m.Link == nil {
		return nil, fanout.NoSSHDestinationError(c, m)
	}
	a.Lock()
	a.Opened = append(a.Opened, m.Name)
	a.Unlock()
	if m.Name == "db-9" {
		return nil, fault.New(fault.Unreachable, "ssh_unreachable", "cannot reach db-9.example port 22: connection refused")
	}
	return fakeTarget{a, m}, nil
}

// Run runs a command of fleet that reaches machines.
func (a *Agents) Run(args ...string) (out, errOut string, exit int) {
	a.t.Helper()
	app := &command.App{Name: "fleet", GlobalFlags: cmdflags.CommonFlags(), Commands: agentCommands(reach.Reach{Find: fanout.ResolveMachine, Open: a.open})}
	var o, e bytes.Buffer
	exit = app.Main(append([]string{"fleet"}, args...), command.IO{Stdin: strings.NewReader(""), Stdout: &o, Stderr: &e, Getenv: a.Getenv})
	validateJSON(a.t, args, o.String(), e.String())
	return o.String(), e.String(), exit
}

func agentCommands(via reach.Reach) []*command.Command {
	return slices.Concat(agent.Commands(installenv.Build{}, via), file.Commands(via), session.Commands(via))
}
