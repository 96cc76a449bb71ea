//go:build integration

package year

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/outputupload"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// session is an order that a device has started.
type session struct {
	order   *wire.Order
	dir     string
	secret  string   // the entry of --each
	keys    []string // the fingerprints of the signer and the author
	began   time.Time
	idle    bool // the device has the version already
	outcome order.SessionStatus
}

// Start implements order.Sessions.
func (b *boot) Start(ctx context.Context, o *wire.Order, id string, begin func() error) error {
	signer := order.SignerOf(ctx)
	author := cmp.Or(o.AuthorFingerprint(), signer.Fingerprint)
	s := &session{order: o, dir: b.path("session-" + id), keys: []string{signer.Fingerprint, author}, began: time.Now(),
		outcome: order.SessionStatus{State: wire.SessionRunning}}
	if o.Release == nil {
		return b.startSession(id, s, begin)
	}

	b.resolveReleases()
	err := b.releases.ReserveAttempt(o, id, time.Now())
	if errors.Is(err, release.ErrAlreadyCurrent) {
		s.idle = true
		if !signer.HasAllowlist() {
			b.noteProblem(b.releases.SetCheckAuthor(o.Release.Name, author))
		}
		return b.startSession(id, s, begin)
	}
	if err != nil {
		return agent.ReserveErrorToNotStarted(err)
	}
	defer b.releases.ClearStartingMark(o.Release.Name)

	var check *release.HealthScript
	if o.Phases != nil {
		check = &release.HealthScript{Script: o.Phases.Verify.Content, Argv: []wire.Exact{o.Phases.Verify.Name},
			Env: map[string]wire.Exact{wire.AuthorEnvVar: wire.Exact(author)}}
	}

	if err := b.releases.RecordAttempt(o.Release.Name, check); err != nil {
		return err
	}

	return b.startSession(id, s, begin)
}

func (b *boot) startSession(id string, s *session, begin func() error) error {
	if each := s.order.Each; each != nil && !s.idle {
		archive, err := b.runner.Gate.DecryptPerMachineFile(each.SealedArchive)
		if err != nil {
			return &order.NotStartedError{State: wire.OrderRefused, Code: wire.OrderEachUnreadable}
		}
		s.secret, err = onlyFile(bytes.NewReader(archive))
		b.noteProblem(err)
	}

	if err := begin(); err != nil {
		return err
	}

	b.noteProblem(os.Mkdir(s.dir, 0o700))
	if ticket := outputupload.InitialCheckpointJSON(s.order); ticket != nil {
		b.noteProblem(os.WriteFile(filepath.Join(s.dir, shim.UploadFile), ticket, 0o600))
	}

	b.locked(func() { b.sessions[id] = s })
	b.working.Go(func() { b.runSession(s) })
	return nil
}

// onlyFile returns the content of the file in a tar archive.
func onlyFile(r io.Reader) (string, error) {
	archive := tar.NewReader(r)
	if _, err := archive.Next(); err != nil {
		return "", err
	}
	content, err := io.ReadAll(archive)
	return string(content), err
}

// continueSessions starts the sessions again that were cut off. None of them has changed anything yet.
func (b *boot) continueSessions() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.sessions {
		if s.outcome.State == wire.SessionRunning {
			b.working.Go(func() { b.runSession(s) })
		}
	}
}

func (b *boot) runSession(s *session) {
	if s.hangs() {
		return
	}

	build, err := b.download(s)
	if !sleep(b.ctx, 500*time.Millisecond) {
		return
	}

	outcome := order.SessionStatus{ExitCode: wire.ExitNotRun, Phase: wire.PhaseDownload}
	if err == nil {
		outcome = b.actOut(s, build)
	}

	outcome.State = wire.SessionExited
	b.locked(func() { s.outcome = outcome })
	b.uploads.NotifySessionChange()
	b.runner.OnSessionEnded()
}

// download returns the content of the order's file, or "".
func (b *boot) download(s *session) (string, error) {
	at := s.order.Depot
	if s.idle || at == nil || at.Files == nil {
		return "", nil
	}

	client := depot.NewClient(at.URL, at.Pin, depot.Route{})
	defer client.Close()

	offer, err := client.DownloadOffer(b.ctx, at.Files, s.dir, func(wire.OrderDownload) {})
	if err != nil {
		return "", err
	}

	archive, err := client.DownloadArchive(b.ctx, offer, s.dir, func(wire.OrderDownload) {})
	if err != nil {
		return "", err
	}
	defer archive.Close()
	return onlyFile(archive)
}

// brokenSuffix ends the name of a version that fails its check on every machine.
const brokenSuffix = "-broken"

// actOut does what the order's command would do.
func (b *boot) actOut(s *session, build string) order.SessionStatus {
	var argv []string
	for _, word := range s.order.Argv {
		argv = append(argv, string(word))
	}

	name := argv[0]
	if name == "/bin/sh" {
		name = argv[2]
	}

	switch {
	case s.idle, name == "true", name == ":":
	case name == "false":
		return order.SessionStatus{ExitCode: 1}
	case name == install.SyncSignersOrder:
		if b.syncSigners(argv[4:]) != nil {
			return order.SessionStatus{ExitCode: 1}
		}
	case name == "deploy.sh":
		if b.takeGlitch() || strings.HasSuffix(build, brokenSuffix) {
			return order.SessionStatus{ExitCode: 1, CutOffCause: wire.OrderUndone, Phase: wire.PhaseVerify}
		}
		installed := program{version: build, secret: s.secret, published: s.order.Release.SignedAt()}
		b.locked(func() { b.programs[s.order.Release.Name] = installed })
	case name == "restart-logger":
		if b.takeGlitch() {
			return order.SessionStatus{ExitCode: 1}
		}
	default:
		b.noteProblem(fmt.Errorf("the simulation cannot act out %q", argv))
	}

	return order.SessionStatus{}
}

func (d *device) takeGlitch() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	had := d.glitch
	d.glitch = false
	return had
}

// syncSigners takes the arguments of install.SyncSignersOrder.
func (b *boot) syncSigners(args []string) error {
	end := slices.Index(args, "")
	list, err := signerfile.ParseTeamList([]byte(strings.Join(args[:end], "")))
	if err != nil {
		return err
	}

	exact := strings.Contains(args[end+1], "--exact")
	number, err := strconv.ParseInt(strings.TrimPrefix(args[end+2], "--number="), 10, 64)
	b.noteProblem(err)
	defer b.readSigners()

	return signers.AcceptTeamList(b.ctx, b.data, list, signers.ChangeNumber(number), func(change signers.TeamListChange) error {
		_, _, err := signers.SyncWithTeamList(b.data, change.TeamList, exact, signers.ChangeNumber(number))
		return err
	})
}

func (d *device) outcome(id string) order.SessionStatus {
	d.mu.Lock()
	defer d.mu.Unlock()
	if s := d.sessions[id]; s != nil {
		return s.outcome
	}
	return order.SessionStatus{State: wire.SessionGone}
}

func (b *boot) resolveReleases() {
	b.noteProblem(b.releases.ResolveAttempts(func(id string) release.Outcome {
		switch o := b.outcome(id); {
		case o.State == wire.SessionRunning:
			return release.Undecided
		case o.State == wire.SessionExited && o.ExitCode == 0:
			return release.Succeeded
		}
		return release.Failed
	}))
}

// Poll implements order.Sessions.
func (b *boot) Poll(id string) order.SessionStatus {
	defer b.resolveReleases()
	return b.outcome(id)
}

// Stop implements order.Sessions. The other sessions of the story end by themselves.
func (b *boot) Stop(_ context.Context, id string, _ time.Time) error {
	b.locked(func() {
		if s := b.sessions[id]; s != nil && s.hangs() {
			s.outcome = order.SessionStatus{State: wire.SessionExited, ExitCode: 143, CutOffCause: wire.OrderStopped}
			b.working.Go(b.runner.OnSessionEnded)
		}
	})
	return nil
}

func (s *session) hangs() bool { return s.order.Argv[0] == "hang" }

// IsIdle implements order.Sessions. No order of the story runs alone.
func (*boot) IsIdle() bool { return true }

// IsOutputComplete implements outputupload.Sessions.
func (d *device) IsOutputComplete(id string) bool { return d.outcome(id).State != wire.SessionRunning }

// PendingUploadDirs implements outputupload.Sessions.
func (d *device) PendingUploadDirs() map[string]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	dirs := map[string]string{}
	for id, s := range d.sessions {
		if shim.HasMarker(s.dir, shim.UploadFile) {
			dirs[id] = s.dir
		}
	}
	return dirs
}
