package cli

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/stopfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

type idOptions struct {
	audience bool
}

func idCommand() *command.Command {
	var opts idOptions
	return &command.Command{Name: "id", Summary: "print the machine ID or the machine's encryption key",
		Flags: append(command.JSONFlags(false), command.Bool(&opts.audience, "audience",
			"print the encryption key that fleet needs to send orders to this machine")),
		Run: inDirs(func(_ context.Context, c *command.Call, d agentpath.Dirs) error {
			machine := credential.Open(credential.Dir(d.Data)).Machine()
			if machine == "" {
				return fault.New(fault.NotFound, "no_credential", "no credential is installed in %s", d.Data)
			}

			doc := idDoc{Schema: schemaID, Machine: machine, OrderAudience: agent.OrderAudience(d.Data)}
			if opts.audience {
				recipient, err := agent.OrderRecipient(d.Data)
				if err != nil {
					return err
				}
				doc.OrderAudienceKey = orderformat.AudienceKey{Audience: doc.OrderAudience, EncryptionKey: recipient}.String()
			}

			switch {
			case c.WantsJSON():
				return c.PrintJSON(doc)
			case opts.audience:
				c.Stdout.Println(doc.OrderAudienceKey)
				return nil
			}

			c.Stdout.Println(machine)
			return nil
		})}
}

const schemaID = "fleet.agent-id/v1"

// idDoc is the document fleet.agent-id/v1.
type idDoc struct {
	Schema           string `json:"schema"`
	Machine          string `json:"machine"`
	OrderAudience    string `json:"order_audience"`
	OrderAudienceKey string `json:"order_address,omitempty"` // only with --audience
}

type tokenOptions struct {
	verb      string
	workspace string
	lifetime  time.Duration
	all       bool
}

func tokenCommand() *command.Command {
	var opts tokenOptions
	return &command.Command{Name: "token", ArgsUsage: "[revoke --all]", Summary: "print a new token for the agent's socket, or revoke all tokens",
		MaxArgs: 1, Positional: []*string{&opts.verb},
		Flags: append(command.JSONFlags(false),
			command.String(&opts.workspace, "workspace", "", "create a token for workspace `W` only"),
			command.Duration(&opts.lifetime, "lifetime", 0, "the token expires after `D` (default 12h)"),
			command.Bool(&opts.all, "all", "with revoke: revoke all tokens")),
		Run: inDirs(func(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
			switch {
			case opts.verb == "revoke":
				return revokeTokens(ctx, c, d, opts)
			case opts.verb != "":
				return fault.Usagef("unknown argument %q; to revoke tokens, run agentd token revoke --all", opts.verb)
			case opts.all:
				return fault.Usagef("--all can only be used with revoke")
			}
			return mintToken(ctx, c, d, opts)
		})}
}

func mintToken(ctx context.Context, c *command.Call, d agentpath.Dirs, opts tokenOptions) error {
	req := wire.TokenMint{Workspace: opts.workspace, LifetimeS: opts.lifetime.Seconds()}
	minted, err := newToken(ctx, d.Runtime, req)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.PrintJSON(minted)
	}
	c.Stdout.Println(minted.Token)
	return nil
}

const schemaRevoked = "fleet.tokens-revoked/v1"

// revokedDoc is the document fleet.tokens-revoked/v1.
type revokedDoc struct {
	Schema  string `json:"schema"`
	Revoked int    `json:"revoked"`
}

func revokeTokens(ctx context.Context, c *command.Call, d agentpath.Dirs, opts tokenOptions) error {
	if !opts.all {
		return fault.Usagef("revoke requires --all; individual tokens cannot be revoked")
	}

	n := revokedDoc{Schema: schemaRevoked}
	if err := newMintClient(d.Runtime).call(ctx, "DELETE", wire.PathTokens, nil, &n); err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.PrintJSON(n)
	}

	c.Notef("tokens revoked: %d", n.Revoked)
	return nil
}

type bridgeOptions struct {
	mint bool
}

func bridgeCommand() *command.Command {
	var opts bridgeOptions
	return &command.Command{Name: "bridge", Summary: "connect standard input and output to the agent's socket",
		Flags: command.Flags{command.Bool(&opts.mint, "mint", "connect to the socket that creates tokens")},
		Run: inDirs(func(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
			name := agentpath.AgentSocket
			if opts.mint {
				name = agentpath.MintSocket
			}
			return bridge(ctx, filepath.Join(d.Runtime, name), c.Stdin, c.Stdout.Raw())
		})}
}

// bridge copies data in both directions until the agent closes the socket. When the input ends, bridge closes
// only the socket's write side.
func bridge(ctx context.Context, socket string, in io.Reader, out io.Writer) error {
	nc, err := dialAgent(ctx, socket)
	if err != nil {
		return fault.New(fault.Unreachable, "not_running", "cannot reach agentd: %w", err)
	}
	defer nc.Close()
	go func() { // this goroutine runs until the process exits, because reading standard input cannot be interrupted
		io.Copy(nc, in)
		nc.CloseWrite()
	}()
	_, err = io.Copy(out, nc)
	return err
}

func statusCommand(version string) *command.Command {
	return &command.Command{Name: "status", Summary: "show the state of the agent", Flags: command.JSONFlags(false),
		Run: inDirs(func(ctx context.Context, c *command.Call, d agentpath.Dirs) error { return status(ctx, c, d, version) })}
}

func status(ctx context.Context, c *command.Call, d agentpath.Dirs, version string) error {
	var s wire.AgentStatus
	err := newMintClient(d.Runtime).call(ctx, "GET", wire.PathStatus, nil, &s)
	if errors.Is(err, errNotRunning) {
		s, err = statusFromDisk(d, version), nil
	}
	return c.PrintResult(s, err, func() error { return printStatus(c.Stdout, s) })
}

func printStatus(w *command.Text, s wire.AgentStatus) error {
	state := s.State
	if state == "revoked" {
		state += ": this machine was deleted and must be installed again"
	}

	w.Printf("agent       %s\n", state)
	w.Printf("machine     %s\nplane       %s\ncredential  %s, generation %d\n", dashIfEmpty(s.Machine), dashIfEmpty(s.Plane), s.Credential, s.Generation)
	if l := s.LastCheck; l != nil {
		verdict := "ok"
		if !l.OK {
			verdict = l.Error
		}
		at := ""
		if l.URL != "" {
			at = " at " + l.URL
		}
		w.Printf("last check  %s ago%s: %s\n", time.Duration(l.AgeS*float64(time.Second)).Round(time.Second), at, verdict)
	}

	if s.PID != 0 {
		w.Printf("sessions    %d\n", s.Sessions)
	}

	printReadiness(w, s)
	w.Printf("version     %s\ndata        %s\n", s.Version, s.DataDir)
	return nil
}

func printReadiness(w *command.Text, s wire.AgentStatus) {
	switch {
	case s.PID != 0 && !s.Probed:
		w.Println("readiness   not probed yet")
	case s.PID != 0 && !slices.ContainsFunc(s.Blockers, wire.Blocker.Blocks):
		w.Println("readiness   ready")
	}

	for _, b := range s.Blockers {
		w.Printf("%-11s %s: %s\n", b.Severity, b.Code, b.Detail)
		if b.Remedy != "" {
			w.Printf("            remedy: %s\n", fault.FillMachineName(b.Remedy, cmp.Or(s.Machine, "MACHINE")))
		}
	}
}

// statusFromDisk returns the status of an agent that is not running.
func statusFromDisk(d agentpath.Dirs, version string) wire.AgentStatus {
	st := credential.Open(credential.Dir(d.Data)).Status()
	s := wire.AgentStatus{Schema: wire.SchemaAgent, State: "absent", StopLatched: stopfile.Stop(d).IsSet(), Machine: st.Machine,
		Version: artifactVersion(version), Plane: st.PlaneURL, Credential: st.State, Generation: st.Generation, Blockers: []wire.Blocker{},
		DataDir: d.Data, Socket: filepath.Join(d.Runtime, agentpath.AgentSocket)}
	if stopfile.Drain(d).IsSet() {
		s.Draining = true
	}

	switch {
	case s.StopLatched:
		s.State = "stopped"
	case st.Revoked:
		s.State = "revoked"
	}

	return s
}

func dashIfEmpty(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
