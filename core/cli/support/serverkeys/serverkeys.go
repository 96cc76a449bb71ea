// Package serverkeys replaces a server's keys for fleet setup --new-keys and fleet team stolen. It sequences scripts on the host and
// operations on the workstation. planehost.KeyChange decides the order, and has the invariants.
package serverkeys

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// Operations are the steps that belong to other commands.
type Operations struct {
	UseDepot        func(context.Context, *factory.Call, depot.Location) error
	WriteInvitation func(ctx context.Context, c *factory.Call, member, path string) error
}

// Server is a connection to the host of the selected plane, for replacing its keys. The caller must close it.
type Server struct {
	planehost.Host
	Keys               planehost.KeyState
	Incidents          []*team.Incident // the server's records
	Account            *ssh.Conn
	PlaneURL, DepotURL string
	root               *ssh.Conn

	env              *installenv.Env
	stateDir, planed string
	operations       Operations
	planned          *team.Incident // from Plan until Save
	uninvited        team.FollowUps
}

// Connect logs in to the user's account, and a second time for root's commands.
func Connect(ctx context.Context, e *installenv.Env, request install.Options, approvesSudo bool) (account, root *ssh.Conn, err error) {
	installer, err := e.Installer(nil, nil)
	if err != nil {
		return nil, nil, err
	}
	if e.Call.CanPrompt() {
		installer.AskHostKey = installenv.HostKeyPrompt(e.Call.Call)
	}
	if account, err = installer.ConnectAndVerifyHost(ctx, request); err != nil {
		return nil, nil, err
	}

	e.Call.Factory.SudoPassword.ApproveAllHosts = approvesSudo
	request.Sudo = true
	if root, err = installer.ConnectAndVerifyHost(ctx, request); err != nil {
		account.Close()
		return nil, nil, err
	}
	return account, root, nil
}

// Open connects to the host, and changes nothing.
func Open(ctx context.Context, e *installenv.Env, request install.Options, approvesSudo bool, operations Operations) (_ *Server, err error) {
	p, err := e.Call.Factory.Plane()
	if err != nil {
		return nil, err
	}

	s := &Server{env: e, operations: operations, PlaneURL: p.URL()}
	if s.Account, s.root, err = Connect(ctx, e, request, approvesSudo); err != nil {
		return nil, err
	}
	s.Host = planehost.Host{RootShell: s.root, UserShell: s.Account}
	if err := s.inspect(ctx, p); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Server) inspect(ctx context.Context, p *localstate.Plane) (err error) {
	if s.UserFacts, err = hostshell.CollectFacts(ctx, s.UserShell, nil); err != nil {
		return err
	}
	state, err := s.Inspect(ctx)
	if err != nil {
		return err
	}
	if state.PlaneURL != s.PlaneURL {
		return fault.New(fault.Refused, wire.CodeConflict, "the host does not have the plane %s; nothing was changed", s.PlaneURL).
			WithHint("check the host name, or choose the plane with --plane")
	}

	installed, _ := s.InspectPrograms(ctx, state) // InspectKeys reports a host without the services
	s.planed, s.DepotURL = state.PlanedPath, installed.DepotURL
	if s.stateDir, err = s.env.Dirs.State(); err != nil {
		return err
	}
	if s.Keys, err = s.InspectKeys(ctx, s.planed); err != nil {
		return err
	}

	if s.Incidents, err = team.ParseIncidents(s.Keys.Records); err != nil {
		return err
	}

	if p.RootsPEM() == wire.SystemRoots {
		s.Keys.Unsupported = "has a public certificate instead of its own root"
	} else if s.Keys.NextRootPin != "" && !s.Keys.HasInterimKey && !s.Keys.HasFinalKey {
		return fault.New(fault.Refused, wire.CodeConflict, "the plane has a new root that no rotation has finished; nothing was changed").
			WithHint("finish it first: fleet rotate ca --to %s", s.Keys.NextRootPin)
	}
	return nil
}

// Close closes the connections.
func (s *Server) Close() {
	s.root.Close()
	s.Account.Close()
}

// Refusal returns an error if fleet cannot replace this server's keys.
func (s *Server) Refusal() error {
	if s.Keys.Unsupported == "" {
		return nil
	}
	return fault.New(fault.Refused, wire.CodeConflict, "cannot replace the server's keys, because it %s", s.Keys.Unsupported).
		WithHint("follow \"Replace the server's keys by hand\" in docs/reference/credentials.md")
}

// Plan makes the server's present keys the old ones of a record, and returns the lines that describe their replacement.
func (s *Server) Plan(ctx context.Context, r *team.Incident) (lines []string, err error) {
	if err := s.Refusal(); err != nil {
		return []string{"leave the server's keys to you, because it " + s.Keys.Unsupported}, nil
	}

	_, client, err := s.env.Call.Factory.ConnectPlane()
	if err != nil {
		return nil, err
	}
	s.planned = r
	r.Old = new(s.Keys.ServerKeys)
	if r.Old.GateVersion, err = gateVersion(ctx, client); err != nil {
		return nil, err
	}

	lines = []string{"replace the recovery key, the root (twice), the intermediate, the depot's key and any gate token",
		"move the new keys to " + s.KeysDir(r),
		"write new invitations there; until they arrive, colleagues and jobs cannot work"}
	for _, blocking := range []struct {
		filter wire.MachineFilter
		text   string
	}{
		{wire.MachineFilter{Presence: wire.Absent}, "wait for these offline machines, unless you delete them: "},
		{wire.MachineFilter{Blocker: wire.CodeDiskForgets}, "wait until you delete these machines, whose disks forget a new root: "},
		{wire.MachineFilter{Presence: wire.Never}, "invalidate the files of these machines, which have not joined yet: "},
	} {
		machines, err := client.MachineNamesAndIDs(ctx, blocking.filter)
		if err != nil {
			return nil, err
		}

		var names []string
		for _, m := range machines {
			names = append(names, cmp.Or(m.Name, m.ID))
		}
		if names != nil {
			lines = append(lines, blocking.text+command.Quote(nameset.FoldIntoRanges(names)...))
		}
	}
	return lines, nil
}

// gateVersion returns 0 for a plane without a gate token.
func gateVersion(ctx context.Context, client *planeclient.Client) (int64, error) {
	gate, err := client.MaterialRotation(ctx, wire.MaterialGate)
	if fault.CodeOf(err) == wire.CodeConflict {
		return 0, nil
	}
	return gate.Version, err
}

// Latest returns the record that last began to replace the keys, or nil.
func (s *Server) Latest() *team.Incident {
	if len(s.Incidents) == 0 {
		return nil
	}
	return s.Incidents[0]
}

// Replacement returns the record whose replacement of the keys counts for r. That is the latest one: it replaces every key that r
// would, and two sequences of steps must not interleave.
func (s *Server) Replacement(r *team.Incident) *team.Incident {
	if latest := s.Latest(); r.Old != nil && latest != nil && latest.Old != nil {
		return latest
	}
	return r
}

// KeysDir returns the directory for the new keys.
func (s *Server) KeysDir(r *team.Incident) string {
	host, _ := planehost.SplitURL(s.PlaneURL)
	return filepath.Join(s.env.Call.Getenv("HOME"), "fleet-keys", host+"-"+r.ID)
}

// Save stores a record on the server, and then on this workstation. Only a record that begins a replacement needs the server's copy
// first: any other may be all that remains of a theft's losses.
func (s *Server) Save(ctx context.Context, r *team.Incident) error {
	record, err := r.ServerRecord()
	if err != nil {
		return err
	}

	beginsReplacement := s.planned == r
	err = s.SaveKeyRecord(ctx, s.planed, record, beginsReplacement)
	if !beginsReplacement {
		localErr := r.Save(s.stateDir, s.PlaneURL)
		if err != nil {
			return err
		}
		return localErr
	}
	if err != nil {
		return err
	}
	if err := r.Save(s.stateDir, s.PlaneURL); err != nil {
		return err
	}

	s.planned = nil
	s.Incidents = slices.Insert(s.Incidents, 0, r)
	return r.ForgetEarlierReplacements(s.stateDir, s.PlaneURL)
}

// ConfirmPlan shows what a replacement of keys will do, and asks.
func ConfirmPlan(ctx context.Context, c *factory.Call, lines []string, yes bool) error {
	c.Notef("fleet will:")
	for _, line := range lines {
		c.Notef("  %s", line)
	}
	return c.RequireConsent(ctx, yes, "revokes these keys", "Continue (yes/no)? ")
}
