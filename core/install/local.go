package install

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
)

// Local updates or removes an installation on the machine on which this program runs. It uses the
// same steps, scripts and lock as an installer that connects over SSH. There are two differences:
//
//   - No person is logged in to the plane, so an uninstall cannot delete the machine record.
//   - The program can itself run in a session, for example as an order. That session neither defers an update
//     nor prevents an uninstall.
type Local struct {
	Dirs    place.Dirs
	Session string // the ID of the session in which this program runs, or ""
	// Launch, Report and Notef have the same meaning as in Env.
	Launch func(ctx context.Context, name string) (register.Manager, error)
	Report func(wire.Step)
	Notef  func(format string, args ...any)

	removes bool // the operation is an uninstall
}

// with() locks the installation, reads its state, and calls do().
func (l Local) with(ctx context.Context, do func(*run) error) (*wire.Install, error) {
	e := &Env{Launch: l.Launch, Report: l.Report, Notice: func(string, ...any) {}, Open: l.openAgent}
	e.Notef = l.Notef
	r := &run{Env: e, doc: &wire.Install{Schema: wire.SchemaInstall, Steps: []wire.Step{}}, dirs: l.Dirs,
		scope: place.User, lockOwner: os.Getpid(), ownSession: l.Session, removes: l.removes}
	defer r.close()
	err := r.step(ctx, "lock", func(ctx context.Context) (bool, string, error) { return false, "", r.existingHere(ctx) })
	if err == nil {
		err = do(r)
	}
	if err != nil {
		if f := *fault.Of(err); localHints[f.Code] != "" {
			f.Hint = localHints[f.Code]
			err = &f
		}
	}
	return r.doc, err
}

// localHints maps error codes to hints for local runs, where the usual SSH-based advice does not apply.
var localHints = map[string]string{
	wire.CodeDeferred: "run this again later; if you run it as an order, submit the order with --alone, so that it waits until nothing else runs",
	wire.CodeRevoked:  "to admit the machine again, run the bundle as a shell script, such as sh fleet-join.sh",
	"work_left":       "--accept-lost-work uninstalls anyway",
}

// existingHere is like run.existing, but for the installation in r.dirs on this machine.
func (r *run) existingHere(ctx context.Context) (err error) {
	var here ssh.Local
	if r.facts, err = here.Facts(ctx); err != nil {
		return err
	}
	all, err := survey(ctx, here, r.facts.Home, r.dirs.Data)
	if err != nil {
		return err
	}
	if rival := all.Rival(hostOf(r.facts), r.dirs.Data); rival != "" {
		return errRival(rival, r.dirs.Data)
	}
	record, err := register.ReadRecord(ctx, ssh.NewRemote(here, r.facts), r.dirs.Data)
	if err != nil {
		return err
	}
	if record != nil {
		r.scope = record.Scope
	}
	if r.scope == place.System && r.facts.UID != 0 {
		if r.facts, err = here.Facts(ctx, ssh.AskSudo); err != nil {
			return err
		}
	}
	r.doc.Host = r.facts.HostName
	return r.lockAndRead(ctx, here)
}

// Update updates the installation to a verified artifact, like Env.Update. If agentd is down, there is
// no trial run: the new version becomes current at once, as in an install. Update then rolls back
// unless the plane answers a check from the new version.
func (l Local) Update(ctx context.Context, a *artifact.Artifact) (*wire.Install, error) {
	return l.with(ctx, func(r *run) error {
		switch platform := a.Manifest.OS + "/" + a.Manifest.Arch; {
		case platform != r.facts.String():
			return fault.New(fault.Refused, "artifact_refused", "the artifact is for %s, but this machine is %s", platform, r.facts)
		case r.found.latched:
			return fault.New(fault.Refused, "stopped", "cannot update the agent, because a person stopped it").
				WithHint("%s", r.agentdCommand("start"))
		case r.record == nil:
			return fault.New(fault.Refused, "no_service", "the installation is incomplete: no service is registered").
				WithHint("to finish the installation, run the bundle as a shell script, such as sh fleet-join.sh")
		}
		st, err := r.status(ctx, nil)
		if st.Credential == wire.CredentialRevoked {
			return fault.New(fault.Refused, wire.CodeRevoked, "the machine was deleted from the plane")
		}
		r.art, r.agentDown, r.PlaneURL, r.admitted.Machine = a, err != nil, st.Plane, st.Machine
		if r.agentDown {
			r.PlaneURL = "the plane" // the real URL is unknown; this placeholder appears only in hints
		}
		return r.update(ctx)
	})
}

// agentdCommand returns the command line that runs the installed agentd with the given subcommand.
func (r *run) agentdCommand(name string) string {
	return ssh.CommandLine([]string{path.Join(r.dirs.Data, place.CurrentLink, artifact.Agent), name})
}

// copyArchive copies the archive into the data directory. Local uses it instead of an upload.
func (r *run) copyArchive(ctx context.Context) error {
	b, err := r.art.ReadArchive()
	if err != nil {
		return err
	}
	_, err = r.remote.RunOK(ctx, false, ssh.Script{Args: []string{r.archivePath()}, Stdin: bytes.NewReader(b),
		Body: `umask 077; cat > "$1" || { rm -f "$1"; exit 1; }`})
	if err != nil {
		return fmt.Errorf("cannot copy the artifact to the data directory: %w", err)
	}
	return nil
}

// CheckUninstall is a dry run: it returns an error if Uninstall would refuse to proceed.
func (l Local) CheckUninstall(ctx context.Context, acceptLostWork bool) (*wire.Install, error) {
	l.removes = true
	return l.with(ctx, func(r *run) error { return r.mayUninstall(ctx, acceptLostWork) })
}

// Uninstall stops agentd, and removes the service and the files, like Env.Uninstall.
func (l Local) Uninstall(ctx context.Context, acceptLostWork bool) (*wire.Install, error) {
	l.removes = true
	return l.with(ctx, func(r *run) error {
		if err := r.mayUninstall(ctx, acceptLostWork); err != nil {
			return err
		}
		if err := r.step(ctx, "service", r.unregister); err != nil {
			return err
		}
		if r.manager != nil { // stop the plugin first, because it has files in the data directory
			r.closeManager(r.manager)
			r.manager = nil
		}
		return r.step(ctx, "files", r.removeOwnFiles)
	})
}

func (r *run) mayUninstall(ctx context.Context, acceptLostWork bool) (err error) {
	if r.scope == place.System && r.facts.UID != 0 && !r.facts.Sudo {
		return fault.New(fault.Refused, "no_root", "the agent is a system service, and %s is not root", r.facts.User).
			WithHint("allow the account to use sudo without a password")
	}
	if r.record != nil {
		if r.manager, err = r.chooseManager(ctx); err != nil {
			return err
		}
	} else if _, err := r.status(ctx, nil); err == nil {
		return fault.New(fault.Refused, "no_service", "the agent runs without a service, so an uninstall cannot stop it").
			WithHint("%s", r.agentdCommand("stop"))
	}
	if acceptLostWork {
		return nil
	}
	return r.step(ctx, "work", func(ctx context.Context) (bool, string, error) { return false, "", r.requireNoWork(ctx, "") })
}

// removeOwnFiles is like removeFiles, but keeps a directory that a person chose with --data or
// --runtime. Such a directory can contain other files.
func (r *run) removeOwnFiles(ctx context.Context) (bool, string, error) {
	if path.Base(path.Dir(r.dirs.Data)) != "fleet-agent" {
		return true, r.dirs.Data + " was not removed, because it is a custom directory that may contain other files; remove it yourself", nil
	}
	return r.removeFiles(ctx)
}
