package install

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/plugins/sdk"
)

// existing connects to a linked machine's host and locates the installation there. The host key must already
// be pinned.
func (e *Env) existing(ctx context.Context, l operator.Link, flags sshconfig.Flags, doc *wire.Install) (*run, error) {
	r := &run{Env: e, o: Options{Host: l.Host, SSH: flags, Manager: "auto"}, doc: doc, link: l}
	return r, r.existing(ctx)
}

// existing connects to the host and locates the installation. If r.borrowed is set, it reuses r.conn.
func (r *run) existing(ctx context.Context) error {
	err := r.step(ctx, "connect", func(ctx context.Context) (bool, string, error) {
		if r.borrowed {
			r.config, r.doc.HostKey, r.doc.Matched.Account = r.conn.Config, keyDoc(r.conn.SeenKey()), true
		} else if err := r.dial(ctx, nil); err != nil { // unknown host keys are refused: there is no --fingerprint flag here
			return false, "", err
		}
		if !r.conn.Pinned {
			return false, "", ssh.Unconfirmed(r.conn)
		}
		r.doc.Matched.HostKey = true
		return false, r.config.String(), r.find(ctx)
	})
	if err != nil {
		r.close()
		r.conn, r.unlock = nil, nil
	}
	return err
}

// find locates the installation on the connected host, locks it and reads its state.
func (r *run) find(ctx context.Context) error {
	var err error
	if r.facts, err = r.conn.Facts(ctx); err != nil {
		return err
	}
	places, err := r.places(ctx)
	if err != nil {
		return err
	}
	if r.scope, err = findScope(ctx, r.conn, places.dirs, r.link, r.o.Scope); err != nil {
		return err
	}
	if r.scope == "" {
		if r.removes {
			if found, err := r.findOrphan(ctx, places); found || err != nil {
				return err
			}
		}
		return fault.New(fault.NotFound, "not_installed", "no agent is installed at %s for this account", r.config).
			WithHint("%s", r.installCommand())
	}
	if err := r.askSudo(ctx); err != nil {
		return err
	}
	if r.dirs, err = places.in(r.scope); err != nil {
		return err
	}
	if err := r.lockAndRead(ctx, r.conn); err != nil {
		return err
	}
	r.settleRuntime()
	if r.reads {
		return nil
	}
	return r.claim(ctx)
}

// useHost initializes r.remote, which runs commands on the host, from r.scope and r.dirs.
func (r *run) useHost(host ssh.Runner) {
	r.remote = ssh.NewRemote(host, r.facts)
	r.remote.Phase, r.remote.Scope, r.remote.DataDir = sdk.PhaseChange, sdk.Scope(r.scope), r.dirs.Data
	r.remote.Notice = func(m string) { r.Notice("%s", m) }
}

// lockAndRead locks the installation in r.dirs and reads its state. A read-only run skips the lock.
func (r *run) lockAndRead(ctx context.Context, host ssh.Runner) (err error) {
	r.useHost(host)
	if !r.reads {
		if err := r.waitForLock(ctx); err != nil {
			return err
		}
	}
	if r.record, err = r.readRecord(ctx); err != nil {
		return err
	}
	if r.record != nil {
		r.remote.Manager = r.record.Manager
	}
	return r.readInstallation(ctx)
}

// installCommand returns the `fleet install` command line for this host, for use in hints.
func (r *run) installCommand() string { return r.hostCommand("install") }

func (r *run) uninstallCommand(scope string) string {
	return r.hostCommand("uninstall", "--scope", scope)
}

// hostCommand returns a fleet command line that ends with the SSH destination.
func (r *run) hostCommand(words ...string) string {
	return ssh.CommandLine(slices.Concat([]string{"fleet"}, words, []string{r.o.Host}, r.o.SSH.Args()))
}

func (r *run) requireMatch(ctx context.Context, machine string) error {
	return r.step(ctx, "match", func(ctx context.Context) (bool, string, error) {
		a, err := r.Open(ctx, r.conn, r.dirs)
		if err != nil {
			return false, "", err
		}
		defer a.Close()
		id, err := a.Identity(ctx)
		if err != nil {
			return false, "", err
		}
		r.admitted.Machine = machine
		if err := agentclient.Match(id, machine, r.facts.UID); err != nil {
			return false, "", err
		}
		r.planeAnswers = id.Row.Fresh
		r.doc.Matched.PlaneRow = true
		return false, machine, r.learnAddress(id)
	})
}

// refused reports whether err says that this is the wrong machine, that the machine was deleted, or that its
// agent was stopped on purpose.
func refused(err error) bool {
	switch fault.Of(err).Code {
	case "account_mismatch", "row_mismatch", "stopped", wire.CodeRevoked:
		return true
	}
	return false
}

// requireMatchOnDisk is the fallback for requireMatch when agentd does not answer. It checks that the account
// owns the credential file, and that the file contains the expected machine ID.
func (r *run) requireMatchOnDisk(ctx context.Context, machine string) error {
	return r.step(ctx, "match-disk", func(ctx context.Context) (bool, string, error) {
		b, err := r.conn.RunOK(ctx, ssh.Script{Args: []string{r.dirs.Data}, Body: `
[ -O "$1/credential" ] || exit 1
` + machineIn + ` "$1/credential" | head -n 1`})
		if err != nil {
			return false, "", err
		}
		if on := strings.TrimSpace(string(b)); on != machine {
			return false, "", fault.New(fault.Refused, "row_mismatch", "the credential on the machine belongs to %q, not to %s", printable.Line(on), machine)
		}
		r.admitted.Machine = machine
		return false, machine, nil
	})
}

// newDoc returns an empty result document and the link's ssh flags.
func newDoc(l operator.Link) (*wire.Install, sshconfig.Flags, error) {
	f, err := sshconfig.FlagsOf(l.SSHArgs)
	return &wire.Install{Schema: wire.SchemaInstall, Host: l.Host, Steps: []wire.Step{}}, f, err
}

// Link verifies that the host is the given machine (R5), and then stores its SSH destination. If the agent is
// stopped, Link checks the credential file instead, because `fleet start` cannot start the agent without a
// link.
func (e *Env) Link(ctx context.Context, machine, hostArg string, flags sshconfig.Flags) (operator.Link, error) {
	doc := &wire.Install{}
	row, err := e.Plane.Machine(ctx, machine)
	if err != nil {
		return operator.Link{}, err
	}
	r, err := e.existing(ctx, operator.Link{Machine: row.ID, Host: hostArg}, flags, doc)
	if err != nil {
		return operator.Link{}, err
	}
	defer r.close()
	match := r.requireMatch
	if r.found.latched {
		match = r.requireMatchOnDisk
	}
	if err := match(ctx, row.ID); err != nil {
		return operator.Link{}, err
	}
	l := r.newLink(row, r.found.current)
	return l, e.Links.SaveLink(ctx, l)
}

// newLink returns a link to this installation. `version` is the content hash of the installed version.
func (r *run) newLink(row wire.Machine, version string) operator.Link {
	return operator.Link{Machine: row.ID, Name: row.Name, Host: r.o.Host, SSHArgs: r.o.SSH.Args(), Account: r.facts.User,
		DataDir: r.dirs.Data, Runtime: r.dirs.Runtime, Scope: r.scope, Manager: r.managerName(), Artifact: version,
		Last: "ok", At: wire.TimeTextOf(time.Now())}
}

// linkStopped creates the missing link for a stopped machine, so that `fleet start` can reach it. This is safe
// because the plane has already identified the machine by its installation ID.
func (r *run) linkStopped(ctx context.Context) error {
	if l, _, err := r.formerLink(); l.Host != "" || err != nil {
		return err
	}
	row, err := r.Plane.Machine(ctx, r.admitted.Machine)
	if err != nil {
		return err
	}
	return r.Links.SaveLink(ctx, r.newLink(row, r.version))
}
