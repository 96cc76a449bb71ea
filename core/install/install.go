package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/system/fapolicyd"
)

// installer is one install in progress. Each step reads what the steps before it have set.
type installer struct {
	env    *Env
	opts   Options
	runner *steps.StepRunner
	conn   *ownedSSH

	// Set by "platform".
	inst       *steps.Installation
	artifact   *artifact.Artifact
	activation steps.Activation
	// artifactChoiceNote is the value of wire.InstallArtifact.Note.
	artifactChoiceNote string

	// Set by "admit".
	admission     wire.AdmitAnswer
	newCredential secret.Text // the new credential; empty if the machine keeps its own
	oldPlaneURL   string      // the old plane's URL if --replace moves the machine; otherwise ""

	// Set by "first-check".
	blockers []wire.Blocker // from the agent itself, because the plane's can be outdated; nil if it was not asked
}

// Install installs agentd on a machine and links the machine. Even on error, it returns a document that lists
// the steps taken.
func (e *Env) Install(ctx context.Context, o Options) (*wire.InstallResult, error) {
	env := *e
	p := env.NewStepRunner(o.Host)
	env.OnJumpHostKey = func(m hostkey.SeenKey, by string, err error) {
		p.Result.JumpHosts = append(p.Result.JumpHosts, jumpHostToWire(m, by, err))
		if e.OnJumpHostKey != nil {
			e.OnJumpHostKey(m, by, err)
		}
	}

	op := &installer{env: &env, opts: o, runner: p, conn: env.newOwnedSSH(o.Host, o.SSHFlags)}
	op.conn.sudo = o.Sudo
	defer op.close()

	contact := firstContact{op.conn, o.HostKeyConfirmation, p.Result}
	for _, s := range []steps.NamedStep{
		{Name: "connect", Do: contact.connect},
		{Name: "host-key", Do: contact.confirmHostKey},
		{Name: "platform", Do: op.preparePlatform},
		{Name: "admit", Do: op.admit},
		{Name: "upload", Do: op.upload},
		{Name: "verify", Do: op.unpackAndVerify},
		{Name: "credential", Do: op.deliverCredentialAndProxy},
		{Name: "service", Do: op.installService},
		{Name: "first-check", Do: op.awaitCheckInAndCommit},
		{Name: "match", Do: op.verifyIdentityAndLink},
	} {
		if err := p.RunStep(ctx, s.Name, s.Do); err != nil {
			return p.Result, op.cleanUpAfterFailure(ctx, s.Name, err)
		}
	}

	return p.Result, nil
}

func (op *installer) close() {
	if op.inst != nil {
		op.inst.CloseManagerPlugin()
	}
	op.conn.close()
}

// cleanUpAfterFailure cleans up after a failed step, and returns the error of the install.
func (op *installer) cleanUpAfterFailure(ctx context.Context, step string, err error) error {
	if _, ok := errors.AsType[*fault.Error](err); !ok {
		err = fmt.Errorf("%s: %w", step, err)
	}
	if op.inst != nil && fapolicyd.MayHaveCaused(err.Error()) && runsFapolicyd(ctx, op.conn.Conn) {
		err = fault.Of(err).WithHint("%s", fapolicyd.AllowDirHint(op.inst.Dirs.Data))
	}

	if step == "service" || step == "first-check" {
		err = op.activation.Undo(ctx, err)
	}

	return op.cleanUpFailedAdmission(ctx, op.withMoveBackHint(err))
}

func (op *installer) upload(ctx context.Context) (bool, string, error) {
	skipped, detail, err := op.inst.UploadIfMissing(ctx, op.artifact, op.runner.Result)
	op.runner.Result.Artifact.Note = op.artifactChoiceNote
	return skipped, cmp.Or(op.artifactChoiceNote, detail), err
}

// unpackAndVerify unpacks the archive, and has the machine hash every file before the directory gets its final name
// (R3).
func (op *installer) unpackAndVerify(ctx context.Context) (bool, string, error) {
	var err error
	if op.runner.Result.Artifact.Sent {
		err = op.inst.UnpackAndVerify(ctx, op.artifact)
	} else if op.artifact.Signature != nil { // otherwise the list may have a colleague's key, which has signed this version
		err = op.inst.StoreArtifactSigners(ctx, op.artifact) // repairs a damaged list
	}
	if err != nil {
		return false, "", err
	}

	if op.inst.DiskState.CurrentVersion == op.artifact.ID {
		return !op.runner.Result.Artifact.Sent, "", nil
	}

	if err := op.activation.SelectVersion(ctx); err != nil {
		return false, "", err
	}
	if op.activation.Deferral != nil {
		return true, op.describeDeferral(), nil
	}
	return false, "signed by " + op.artifact.SignedBy, nil
}

func (op *installer) describeDeferral() string {
	return fmt.Sprintf("%s; run fleet update to install version %s", op.activation.Deferral.Msg, op.artifact.Manifest.Version)
}

func (op *installer) awaitCheckInAndCommit(ctx context.Context) (bool, string, error) {
	id, err := op.activation.AwaitCheckInAndCommit(ctx)
	if err != nil {
		return false, "", err
	}

	op.blockers = op.inst.BlockersIfBackgrounded(ctx)
	return false, "generation " + fmt.Sprint(id.CredentialGeneration) + op.inst.BlockersNote(op.blockers) + op.inst.VolatileDiskNote(ctx), nil
}

// verifyIdentityAndLink verifies the machine's identity, and then stores the link. The SSH account, the pinned host key and
// the plane's machine record must all belong to the same machine (R5).
func (op *installer) verifyIdentityAndLink(ctx context.Context) (bool, string, error) {
	id, err := op.inst.AgentIdentity(ctx)
	if err != nil {
		return false, "", err
	}

	row, err := awaitPresent(ctx, op.env.Plane, op.inst.MachineID)
	if err != nil {
		return false, "", err
	}

	if err := agentclient.VerifyIdentity(id, row.ID, op.inst.Facts.UID); err != nil {
		return false, "", err
	}
	if row.Presence != wire.Present {
		return false, "", fault.New(fault.NotYet, "not_present", "the plane reports that %s is %s", row.ID, row.Presence)
	}

	op.runner.Result.IdentityMatched.PlaneRowConfirmed = true
	if op.blockers == nil {
		op.blockers = row.Readiness.Blockers
	}
	op.runner.Result.LoginBound = wire.FindBlocker(op.blockers, wire.CodeLoginBound)
	op.runner.Result.Machine = &row
	if err := op.env.saveAudienceAndKey(id); err != nil {
		return false, "", err
	}

	detail := row.Name
	if note := op.opts.ignoredOptionsNote(row); note != "" && !op.opts.CallerRenamesAndLabels {
		detail += "; " + note
	}

	if was, _, err := op.storedLink(); err == nil && was.Host != "" && was.Host != op.opts.Host {
		detail += fmt.Sprintf("; the link now points to %s instead of %s", op.opts.Host, was.Host)
	}

	l := newLink(op.inst, row, op.activation.TargetVersion)
	l.Audience = id.OrderAudience
	return false, detail, op.env.Links.Save(ctx, l)
}

// presenceTimeout limits the wait for a late check-in.
const presenceTimeout = 15 * time.Second

// awaitPresent returns the plane's record of the machine. If the machine has become absent since its first check-in,
// awaitPresent waits up to presenceTimeout for the next check-in. If none arrives, the record shows the machine as absent.
func awaitPresent(ctx context.Context, plane Plane, machine string) (wire.Machine, error) {
	for end := time.Now().Add(presenceTimeout); ; {
		row, err := plane.Machine(ctx, machine)
		if err != nil || row.Presence != wire.Absent || time.Now().After(end) {
			return row, err
		}
		select {
		case <-ctx.Done():
			return row, ctx.Err()
		case <-time.After(500 * time.Millisecond):
		}
	}
}

// ignoredOptionsNote returns a note if the requested name or labels were ignored. An install applies them only to a
// newly admitted machine. Later changes need `fleet rename` or `fleet label`.
func (o Options) ignoredOptionsNote(row wire.Machine) string {
	var notes, labels []string
	if o.MachineName != "" && o.MachineName != row.Name {
		notes = append(notes, fmt.Sprintf("the machine was already admitted and keeps its name; to rename it, run: fleet rename %s %s", row.ID, o.MachineName))
	}

	for _, k := range slices.Sorted(maps.Keys(o.Labels)) {
		if v, ok := row.Labels[k]; !ok || v != o.Labels[k] {
			labels = append(labels, k+"="+o.Labels[k])
		}
	}

	if len(labels) > 0 {
		notes = append(notes, fmt.Sprintf("the machine was already admitted and keeps its labels; to change them, run: fleet label %s %s",
			row.ID, strings.Join(labels, " ")))
	}

	return strings.Join(notes, "; ")
}
