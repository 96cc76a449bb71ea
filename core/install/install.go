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
	env      *Env
	opts     Options
	progress *steps.Progress
	conn     *ownedSSH

	// Set by "platform".
	inst    *steps.Installation
	art     *artifact.Artifact
	version string // the version that agentd should run; the old one if the update is deferred (R4)
	// versionNote is the value of wire.InstallArtifact.Note.
	versionNote string

	// Set by "admit".
	admitted wire.AdmitAnswer
	secret   secret.Text // the new credential; empty if the machine keeps its own
	leaves   string      // the old plane's URL if --replace moves the machine; otherwise ""

	// Set by "verify".
	trial  bool   // the new version gets a trial run before it becomes current
	former string // the version to roll back to, or ""
}

// Install installs agentd on a machine and links the machine. Even on error, it returns a document that lists
// the steps taken.
func (e *Env) Install(ctx context.Context, o Options) (*wire.Install, error) {
	env := *e
	p := env.NewProgress(o.Host)
	env.OnJumpKey = func(m hostkey.SeenKey, by string, err error) {
		p.Doc.Jumps = append(p.Doc.Jumps, jumpDoc(m, by, err))
		if e.OnJumpKey != nil {
			e.OnJumpKey(m, by, err)
		}
	}

	op := &installer{env: &env, opts: o, progress: p, conn: env.newOwnedSSH(o.Host, o.SSH)}
	op.conn.sudo = o.Sudo
	defer op.close()

	contact := firstContact{op.conn, o.Confirm, p.Doc}
	for _, s := range []steps.NamedStep{
		{Name: "connect", Do: contact.connect},
		{Name: "host-key", Do: contact.hostKey},
		{Name: "platform", Do: op.platform},
		{Name: "admit", Do: op.admit},
		{Name: "upload", Do: op.upload},
		{Name: "verify", Do: op.verify},
		{Name: "credential", Do: op.credentialAndProxy},
		{Name: "service", Do: op.service},
		{Name: "first-check", Do: op.awaitFirstCheckIn},
		{Name: "match", Do: op.match},
	} {
		if err := p.Step(ctx, s.Name, s.Do); err != nil {
			return p.Doc, op.failed(ctx, s.Name, err)
		}
	}

	return p.Doc, nil
}

func (op *installer) close() {
	if op.inst != nil {
		op.inst.StopManager()
	}
	op.conn.close()
}

// failed cleans up after a failed step, and returns the error of the install.
func (op *installer) failed(ctx context.Context, step string, err error) error {
	var f *fault.Error
	if !errors.As(err, &f) {
		err = fmt.Errorf("%s: %w", step, err)
	}
	if op.inst != nil && fapolicyd.MayHaveCaused(err.Error()) && runsFapolicyd(ctx, op.conn.Conn) {
		err = fault.Of(err).WithHint("%s", fapolicyd.Hint(op.inst.Dirs.Data))
	}

	// If this install replaced a working version, roll back to it. Do not roll back on fault.Refused,
	// which does not indicate that the new version is broken.
	started := step == "service" || step == "first-check"
	if started && fault.Of(err).Exit != fault.Refused {
		change := steps.VersionChange{Progress: op.progress, Inst: op.inst, From: op.former, To: op.art.ID}
		err = change.Undo(ctx, err)
	}

	return op.withdraw(ctx, op.withReturnHint(err))
}

func (op *installer) upload(ctx context.Context) (bool, string, error) {
	skipped, detail, err := op.inst.Upload(ctx, op.art, op.progress.Doc)
	op.progress.Doc.Artifact.Note = op.versionNote
	return skipped, cmp.Or(op.versionNote, detail), err
}

// verify unpacks the archive, and has the machine hash every file before the directory gets its final name
// (R3). If agentd is running, the new version gets a trial run later. Otherwise it becomes current at once.
func (op *installer) verify(ctx context.Context) (bool, string, error) {
	var err error
	if op.progress.Doc.Artifact.Sent {
		err = op.inst.Unpack(ctx, op.art)
	} else if op.art.Signature != nil { // otherwise the list may have a colleague's key, which has signed this version
		err = op.inst.StoreArtifactSigners(ctx, op.art) // repairs a damaged list
	}
	if err != nil {
		return false, "", err
	}

	if op.inst.Found.Current == op.art.ID {
		return !op.progress.Doc.Artifact.Sent, "", nil
	}

	if op.inst.Found.Current != "" {
		err := op.inst.RequireIdle(ctx)
		if steps.HasCode(err, wire.CodeDeferred) {
			return true, op.keepFormer(fault.Of(err)), nil
		}
		op.trial = err == nil && !op.inst.Found.Latched
	}

	op.former = op.inst.Found.Current
	if !op.trial {
		if err := op.inst.SetCurrent(ctx, op.art.ID); err != nil {
			return false, "", err
		}
	}

	return false, "signed by " + op.art.SignedBy, nil
}

// keepFormer keeps the former version running, and returns a message that tells the
// person why.
func (op *installer) keepFormer(why *fault.Error) string {
	op.version = op.inst.Found.Current
	op.former = ""
	op.trial = false
	return fmt.Sprintf("%s; run fleet update to install version %s", why.Msg, op.art.Manifest.Version)
}

// awaitFirstCheckIn waits until the plane has confirmed agentd's machine record.
func (op *installer) awaitFirstCheckIn(ctx context.Context) (bool, string, error) {
	id, err := op.inst.AwaitCheckIn(ctx, time.Time{})
	if err != nil {
		return false, "", err
	}

	// Even without a trial, the check-in can come from the former version, if the guard has returned to it.
	if op.trial || op.former != "" {
		if err := op.inst.MakeCurrent(ctx, op.version); err != nil {
			return false, "", err
		}
	}

	if op.trial {
		op.inst.SetSkipped(ctx, "")
	}
	if op.former != "" {
		op.inst.Prune(ctx)
	}

	return false, "generation " + fmt.Sprint(id.Generation) + op.inst.BlockersBeforeLogout(ctx) + op.inst.DiskWarning(ctx), nil
}

// match verifies the machine's identity, and then stores the link. The SSH account, the pinned host key and
// the plane's machine record must all belong to the same machine (R5).
func (op *installer) match(ctx context.Context) (bool, string, error) {
	id, err := op.inst.Identity(ctx)
	if err != nil {
		return false, "", err
	}

	row, err := awaitPresent(ctx, op.env.Plane, op.inst.Machine)
	if err != nil {
		return false, "", err
	}

	if err := agentclient.VerifyIdentity(id, row.ID, op.inst.Facts.UID); err != nil {
		return false, "", err
	}
	if row.Presence != wire.Present {
		return false, "", fault.New(fault.NotYet, "not_present", "the plane reports that %s is %s", row.ID, row.Presence)
	}

	op.progress.Doc.Matched.PlaneRow = true
	op.progress.Doc.Machine = &row
	if err := op.env.learnAudienceKey(id); err != nil {
		return false, "", err
	}

	detail := row.Name
	if note := op.opts.notApplied(row); note != "" && !op.opts.CallerRenames {
		detail += "; " + note
	}

	if was, _, err := op.formerLink(); err == nil && was.Host != "" && was.Host != op.opts.Host {
		detail += fmt.Sprintf("; the link now points to %s instead of %s", op.opts.Host, was.Host)
	}

	l := newLink(op.inst, row, op.version)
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

// notApplied returns a note if the requested name or labels were ignored. An install applies them only to a
// newly admitted machine. Later changes need `fleet rename` or `fleet label`.
func (o Options) notApplied(row wire.Machine) string {
	var notes, labels []string
	if o.Name != "" && o.Name != row.Name {
		notes = append(notes, fmt.Sprintf("the machine was already admitted and keeps its name; to rename it, run: fleet rename %s %s", row.ID, o.Name))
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
