// Package serverkeys replaces a server's keys for fleet setup --new-keys and fleet team stolen. It sequences scripts on the host and
// other commands of fleet. planehost.KeyChange decides the order, and has the invariants.
package serverkeys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/localstate"
)

const (
	// rotationTimeout is how long one run waits for the machines that are online.
	rotationTimeout = "10m"
	// maxKeySteps ends a run whose steps have no effect. A complete one has 13.
	maxKeySteps = 40
	// maxSkipped is how many machines a rotation can leave behind.
	maxSkipped = 1000
)

// Server is a connection to the host of the selected plane, for replacing its keys. The caller must close it.
type Server struct {
	planehost.Host
	Keys               planehost.KeyState
	Account            *ssh.Conn
	PlaneURL, DepotURL string
	root               *ssh.Conn

	env              *installenv.Env
	stateDir, planed string
	uninvited        []string // lines for ManualSteps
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
func Open(ctx context.Context, e *installenv.Env, request install.Options, approvesSudo bool) (_ *Server, err error) {
	p, err := e.Call.Factory.Plane()
	if err != nil {
		return nil, err
	}

	s := &Server{env: e, PlaneURL: p.URL()}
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
func (s *Server) Plan(ctx context.Context, r *planehost.KeyChange) (lines []string, err error) {
	if err := s.Refusal(); err != nil {
		return []string{"leave the server's keys to you, because it " + s.Keys.Unsupported}, nil
	}

	_, client, err := s.env.Call.Factory.ConnectPlane()
	if err != nil {
		return nil, err
	}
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

// KeysDir returns the directory for the new keys.
func (s *Server) KeysDir(r *planehost.KeyChange) string {
	host, _ := planehost.SplitURL(s.PlaneURL)
	return filepath.Join(s.env.Call.Getenv("HOME"), "fleet-keys", host+"-"+r.ID)
}

// Save stores a record on the server, and then on this workstation.
func (s *Server) Save(ctx context.Context, r *planehost.KeyChange) error {
	if err := s.SaveKeyChange(ctx, s.planed, *r); err != nil {
		return err
	}
	return r.Save(s.stateDir, s.PlaneURL)
}

// ReplaceKeys runs the steps that the server still needs, makes a backup, and writes the invitations.
func (s *Server) ReplaceKeys(ctx context.Context, r *planehost.KeyChange) error {
	for range maxKeySteps {
		step, absent, err := s.nextStep(ctx, r)
		if err != nil {
			return err
		}
		if step == planehost.KeysAreNew {
			return errors.Join(s.backUp(ctx, r), s.writeInvitations(ctx, r))
		}

		s.env.Call.Notef("%s", step)
		if err := s.runStep(ctx, r, step, absent); err != nil {
			return err
		}
	}
	return errors.New("the server's keys do not change, although its commands succeed")
}

// nextStep also returns the IDs of the machines that are not online.
func (s *Server) nextStep(ctx context.Context, r *planehost.KeyChange) (step planehost.KeyStep, absent []string, err error) {
	if s.Keys, err = s.InspectKeys(ctx, s.planed); err != nil || s.Refusal() != nil {
		return "", nil, cmp.Or(err, s.Refusal())
	}

	err = s.env.WithCurrentState(func(c *factory.Call) error {
		p, client, err := c.Factory.ConnectPlane()
		if err != nil {
			return err
		}
		if s.Keys.GateVersion, err = gateVersion(ctx, client); err != nil {
			return err
		}

		step = r.NextKeyStep(s.Keys, s.knownKeys(c, p, r))
		for _, presence := range []string{wire.Absent, wire.Never} {
			machines, _ := client.MachineNamesAndIDs(ctx, wire.MachineFilter{Presence: presence}) // the rotation then waits for them
			for _, m := range machines {
				absent = append(absent, m.ID)
			}
		}
		return nil
	})
	return step, absent[:min(len(absent), maxSkipped)], err
}

func (s *Server) knownKeys(c *factory.Call, p *localstate.Plane, r *planehost.KeyChange) planehost.WorkstationKeys {
	key, _ := planehost.ReadRecoveryKey(s.KeysDir(r))
	depot, _ := c.Factory.DepotLocation()
	teamKnowsRoot := p.Team() == nil || p.Team().Settings == nil || p.Team().Settings.PlaneCAPin == s.Keys.RootPin
	return planehost.WorkstationKeys{
		Recipient:     key.AgeRecipient,
		KnowsRoot:     teamKnowsRoot && p.RootsMatchPin(s.Keys.RootPin),
		KnowsDepotPin: depot == nil || depot.URL != s.DepotURL || depot.Pin == s.Keys.DepotPin,
	}
}

func (s *Server) runStep(ctx context.Context, r *planehost.KeyChange, step planehost.KeyStep, absent []string) error {
	if step == planehost.MoveRecoveryKey || step == planehost.MoveRootKey {
		plane := planehost.SetupRecord{ID: r.ID, PlaneURL: s.PlaneURL, DepotURL: s.DepotURL, CAPin: s.Keys.RootPin, KeysDir: s.KeysDir(r)}
		if err := planehost.AdoptKeysDir(s.stateDir, plane.KeysDir, plane); err != nil {
			return err
		}
	}
	if err := s.RunKeyStep(ctx, s.planed, step, s.Keys, s.KeysDir(r)); err != nil {
		return err
	}

	switch step {
	case planehost.RotateToNext, planehost.FollowRoot:
		args := []string{"rotate", "ca", "--quiet", "--timeout", rotationTimeout, "--to", cmp.Or(s.Keys.NextRootPin, s.Keys.RootPin)}
		if step == planehost.RotateToNext && absent != nil && !s.Keys.HasFinalKey { // the interim root certifies the old intermediate
			args = slices.Concat(args, []string{"--leave"}, absent)
		}
		return s.env.RunFleet(ctx, args...)
	case planehost.FollowDepot:
		return s.env.RunFleetQuietly(ctx, "depot", "use", s.DepotURL, "--pin", s.Keys.DepotPin, "--no-copy")
	case planehost.RotateGate:
		return s.env.RunFleet(ctx, "rotate", "gate", "--quiet", "--timeout", rotationTimeout, "--leave-absent")
	}
	return nil
}

func (s *Server) backUp(ctx context.Context, r *planehost.KeyChange) error {
	if _, err := s.RunNightlyBackup(ctx, s.planed); err != nil {
		return fmt.Errorf("cannot back up the server: %w", err)
	}
	if !localstate.Exists(s.KeysDir(r)) { // another administrator has the keys
		return nil
	}
	return s.env.RunFleet(ctx, "backup")
}

// writeInvitations gives every other member a file with the new pins. They cannot spread by themselves, because a member who has
// not seen the removal cannot tell which administrator is honest.
func (s *Server) writeInvitations(ctx context.Context, r *planehost.KeyChange) error {
	return s.env.WithCurrentState(func(c *factory.Call) error {
		p, err := c.Factory.Plane()
		if err != nil || p.Team() == nil {
			return err
		}

		dir := filepath.Join(s.KeysDir(r), "invitations")
		me, _ := p.Team().KeyHolder(p.Login().KeyFingerprint())
		for _, member := range p.Team().People {
			file := filepath.Join(dir, member.Name+".invite")
			if localstate.Exists(file) || (me != nil && me.Name == member.Name) {
				continue
			}
			if err := os.MkdirAll(dir, 0o700); err != nil {
				return err
			}

			err := s.env.RunFleetQuietly(ctx, "team", "add", member.Name, "--invite", file)
			switch {
			case err == nil, localstate.Exists(file):
			case fault.Of(err).ExitStatus == fault.Refused: // a locked user must not cut off the others
				s.uninvited = append(s.uninvited, member.Name+" got no invitation: "+err.Error())
			default:
				return err
			}
		}
		return nil
	})
}

// ManualSteps returns what the user must do after ReplaceKeys.
func (s *Server) ManualSteps(r *planehost.KeyChange) (steps []string) {
	dir := s.KeysDir(r)
	steps = slices.Clone(s.uninvited)
	if localstate.Exists(filepath.Join(dir, "root.key")) {
		steps = append(steps, "Copy the new keys in "+dir+" into your password manager.")
	}
	if localstate.Exists(filepath.Join(dir, "invitations")) {
		steps = append(steps, "Deliver the files in "+dir+"/invitations. A colleague runs: fleet login --invite-file FILE")
	}

	return append(steps,
		"Give everyone else, and jobs with a token, the plane's new pin: "+s.Keys.RootPin,
		"Orders from before now cannot reach the depot, so cancel and retry any that still wait: fleet order ls",
		"Rebuild your bundles and images: fleet artifact bundle, fleet image build NAME",
		"Change any notification secrets, and run on the server: sudo planed setup --webhook-file FILE",
		"In 30 days, when no machine falls back to an old root, run: fleet rotate --all")
}

// ConfirmPlan shows what a replacement of keys will do, and asks.
func ConfirmPlan(ctx context.Context, c *factory.Call, lines []string, yes bool) error {
	c.Notef("fleet will:")
	for _, line := range lines {
		c.Notef("  %s", line)
	}
	return c.RequireConsent(ctx, yes, "revokes these keys", "Continue (yes/no)? ")
}

// PrintManualSteps ends the output of a replacement of keys.
func PrintManualSteps(c *factory.Call, outcome string, steps []string) {
	c.Notef("\n%s What is left for you:", outcome)
	for _, step := range steps {
		c.Notef("- %s", step)
	}
}
