package install

import (
	"context"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
)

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

func (r *run) readAdmission(ctx context.Context) (admission, error) {
	if !r.found.credential {
		return admission{}, nil
	}
	b, err := r.conn.RunOK(ctx, ssh.Script{Args: []string{r.dirs.Data}, Body: admissionScript, MaxStdout: 4 << 10})
	lines := strings.Split(string(b), "\n")
	if err != nil || len(lines) < 3 || !wire.IsMachineID(lines[0]) {
		return admission{}, err
	}
	return admission{lines[0], printable.Line(lines[1]), lines[2] == "proven"}, nil
}

// unknownAtPlane reports whether err means that the plane has no such machine, or has deleted it.
func unknownAtPlane(err error) bool {
	f := fault.Of(err)
	return f != nil && (f.Code == wire.CodeDeleted || f.Exit == fault.NotFound)
}

// mayLeave returns an error if the machine belongs to another plane, unless the person asks to move it
// with --replace. It runs before the admission, so that a refusal changes nothing.
func (r *run) mayLeave(ctx context.Context, was admission) error {
	if !was.proven || was.plane == "" || was.plane == r.PlaneURL {
		return nil
	}
	if _, err := r.Plane.Machine(ctx, was.machine); !unknownAtPlane(err) {
		return err // nil means that this is the same plane under a different URL
	}
	state := fmt.Sprintf("%s is already admitted as %s at another plane, %s", r.o.Host, was.machine, was.plane)
	refusal := fault.New(fault.Refused, "credential_lives", "%s", state)
	if !r.o.Replace {
		return refusal.WithHint("to move it to %s, run the same command with --replace", r.PlaneURL)
	}
	if r.Agree == nil {
		return nil
	}
	yes, err := r.Agree(ctx, state+".", "That plane will lose the machine. The machine keeps its workspaces and sessions.", "Move it to "+r.PlaneURL)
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
func (r *run) withdraw(ctx context.Context, cause error) error {
	f, id := fault.Of(cause), r.admitted.Machine
	if r.admitted.Status != wire.AdmitNew || ctx.Err() != nil || f.Code == "stopped" || f.Code == "install_running" {
		return cause
	}
	if f.Exit != fault.NotYet {
		ctx, cancel := context.WithTimeout(ctx, withdrawTimeout)
		defer cancel()
		row, err := r.Plane.Machine(ctx, id)
		if err == nil && row.LastCheck == nil {
			_, err = r.Plane.Delete(ctx, id)
		}
		if err == nil || unknownAtPlane(err) {
			if f.Code == "service_failed" {
				return addHint(cause, "the service stays on the machine; to remove it, run: "+r.uninstallCommand(r.scope))
			}
			return cause
		}
	}
	return addHint(cause, "the plane keeps the machine record so that you can retry the install; to give up, run: fleet delete "+id)
}

// withReturnHint adds a hint that explains how to return to the old plane. It does so only if a move between
// planes failed after the machine's credential was replaced.
func (r *run) withReturnHint(cause error) error {
	if r.leaves == "" || !r.delivered {
		return cause
	}
	return addHint(cause, "the machine has left its old plane; to move it back, run: "+r.hostCommand("install", "--replace", "--plane", r.leaves))
}

// addHint adds a line to the hint of an error.
func addHint(err error, line string) error {
	f := fault.Of(err)
	return f.WithHint("%s", strings.TrimSpace(f.Hint+"\n"+line))
}
