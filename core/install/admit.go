package install

import (
	"context"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/lock"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/text/printable"
)

// admit creates or finds the machine record. The plane gets only the digests of the installation ID
// and of the credential.
func (op *installer) admit(ctx context.Context) (bool, string, error) {
	if p, ok := op.env.Plane.(EnrollingPlane); ok {
		if op.inst.found.credential { // the machine is already admitted, and looking up its record requires a login
			return false, "", fault.New(fault.NeedPerson, wire.CodeLoginRequired, "%s is already admitted, and you are not logged in", op.opts.Host).
				WithHint("log in with fleet login %s, and then run this command again", command.Quote(op.env.PlaneURL))
		}
		facts := op.inst.facts
		p.Introduce(wire.EnrollReport{Host: facts.HostName, Account: facts.User, OS: facts.GOOS, Arch: facts.GOARCH,
			Version: op.art.Manifest.Version, Scope: op.inst.scope, ServiceManager: op.inst.managerName()})
	}
	was, err := op.inst.readAdmission(ctx)
	if err != nil {
		return false, "", err
	}
	if err := op.mayLeave(ctx, was); err != nil {
		return false, "", err
	}
	fresh := secret.New("fm_")
	request := wire.AdmitRequest{
		InstallationDigest: op.inst.id.Digest().Hex(), CredentialDigest: fresh.Digest().Hex(),
		Name: op.opts.Name, Labels: op.opts.Labels, Scope: op.inst.scope, ServiceManager: op.inst.managerName(),
	}
	a, err := op.env.Plane.Admit(ctx, request)
	// A machine that moves back from another plane may still have an old record at this plane, but no longer has the
	// matching credential. Replace that record.
	if err == nil && op.opts.Replace && a.Status == wire.AdmitLiving && was.machine != "" && was.machine != a.Machine && was.plane != op.env.PlaneURL {
		if _, err := op.env.Plane.Delete(ctx, a.Machine); err != nil {
			return false, "", err
		}
		a, err = op.env.Plane.Admit(ctx, request)
	}
	if err != nil {
		return false, "", err
	}
	op.admitted = a
	op.inst.machine = a.Machine
	if was.proven && was.plane != op.env.PlaneURL {
		op.leaves = was.plane
	}
	if a.Status != wire.AdmitLiving {
		op.secret = fresh
		return false, a.Machine, nil
	}
	if !op.inst.found.credential {
		return false, "", op.inst.credentialLost()
	}
	if op.inst.found.exposed {
		return false, "", fault.New(fault.Refused, "credential_exposed", "the agent refuses %s/credential, because its mode gives other accounts access", op.inst.dirs.Data).
			WithHint("run this on the machine, and install again: %s", ssh.CommandLine([]string{"chmod", "-R", "go-rwx", op.inst.dirs.Data}))
	}
	return true, a.Machine + " (already admitted)", op.refuseClone(ctx)
}

// admission describes which plane has admitted an installation, according to the files on the machine.
type admission struct {
	machine string // "" if there is no credential
	plane   string // the plane's URL
	proven  bool   // the credential has worked before and is not known to be revoked
}

// admissionScript prints the values for the admission struct, one per line.
const admissionScript = `
m=$(` + machineIn + ` "$1/credential" "$1/credential.next" 2>/dev/null | head -n 1)
u=$(sed -n 's/.*"url": *"\([^"]*\)".*/\1/p' "$1/plane.json" 2>/dev/null | head -n 1)
printf '%s\n' "$m" "$u"
[ ! -e "$1/row.json" ] || [ -e "$1/revoked" ] || echo proven`

func (inst *installation) readAdmission(ctx context.Context) (admission, error) {
	if !inst.found.credential {
		return admission{}, nil
	}
	b, err := inst.remote.RunOK(ctx, false, ssh.Script{Args: []string{inst.dirs.Data}, Body: admissionScript, MaxStdout: 4 << 10})
	lines := strings.Split(string(b), "\n")
	if err != nil || len(lines) < 3 || !wire.IsMachineID(lines[0]) {
		return admission{}, err
	}
	return admission{lines[0], printable.Line(lines[1]), lines[2] == "proven"}, nil
}

// mayLeave returns an error if the machine belongs to another plane, unless the person asks to move it
// with --replace. It runs before the admission, so that a refusal changes nothing.
func (op *installer) mayLeave(ctx context.Context, was admission) error {
	if !was.proven || was.plane == "" || was.plane == op.env.PlaneURL {
		return nil
	}
	if _, err := op.env.Plane.Machine(ctx, was.machine); !unknownAtPlane(err) {
		return err // nil means that this is the same plane under a different URL
	}
	state := fmt.Sprintf("%s is already admitted as %s at another plane, %s", op.opts.Host, was.machine, was.plane)
	refusal := fault.New(fault.Refused, "credential_lives", "%s", state)
	if !op.opts.Replace {
		return refusal.WithHint("to move it to %s, run the same command with --replace", op.env.PlaneURL)
	}
	if op.env.Agree == nil {
		return nil
	}
	yes, err := op.env.Agree(ctx, state+".", "That plane will lose the machine. The machine keeps its workspaces and sessions.", "Move it to "+op.env.PlaneURL)
	if err == nil && !yes {
		return refusal
	}
	return err
}

// withdrawTimeout is the time limit for deleting the machine record after a failed install.
const withdrawTimeout = 15 * time.Second

// withdraw deletes the machine record that a failed install created, and returns the install's error (`cause`),
// possibly with an added hint. It keeps the record if it may still be needed: if the machine has checked in or is
// trying to, if the agent only needs to be started, or if another install has taken over. After an interrupt it skips
// the cleanup, so that the command exits at once.
func (op *installer) withdraw(ctx context.Context, cause error) error {
	f := fault.Of(cause)
	id := op.admitted.Machine
	if op.admitted.Status != wire.AdmitNew || ctx.Err() != nil || f.Code == "stopped" || f.Code == lock.CodeHeld {
		return cause
	}
	if f.Exit != fault.NotYet {
		ctx, cancel := context.WithTimeout(ctx, withdrawTimeout)
		defer cancel()
		row, err := op.env.Plane.Machine(ctx, id)
		if err == nil && row.LastCheck == nil {
			_, err = op.env.Plane.Delete(ctx, id)
		}
		if err == nil || unknownAtPlane(err) {
			if f.Code == "service_failed" {
				return addHint(cause, "the service stays on the machine; to remove it, run: "+op.inst.uninstallCommand(op.inst.scope))
			}
			return cause
		}
	}
	return addHint(cause, "the plane keeps the machine record so that you can retry the install; to give up, run: fleet delete "+id)
}

// withReturnHint adds a hint that explains how to return to the old plane. It does so only if a move between
// planes failed after the machine's credential was replaced.
func (op *installer) withReturnHint(cause error) error {
	if op.leaves == "" || !op.inst.newCredential {
		return cause
	}
	return addHint(cause, "the machine has left its old plane; to move it back, run: "+op.inst.conn.destination().command("install", "--replace", "--plane", op.leaves))
}
