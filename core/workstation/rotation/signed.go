package rotation

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/core/workstation/localstate"
)

// signedRotator rotates the plane's URL or root certificate. Both changes need a user's signature.
type signedRotator struct {
	Deps
	request      Request
	material     string // wire.MaterialURL or wire.MaterialTrust
	newURLOrRoot string // the new URL or root certificate

	signedStatement    *wire.MaterialStatement // the statement that this command has signed, if any
	movedToURL         string                  // the confirmed URL, once the rotation is done
	newURLClient       *planeclient.Client     // client for the new URL
	lastPrintedProblem string                  // the last problem with the new URL that was printed
}

// prepareStart signs the new URL or root certificate, unless a rotation to that value is already running.
func (s *signedRotator) prepareStart(ctx context.Context, current fetchRotation, req *wire.RotationRequest) (joins bool, err error) {
	r, err := current()
	if err != nil {
		return false, err
	}

	if s.material == wire.MaterialTrust {
		s.newURLOrRoot, err = s.loadNewRoot(ctx)
		if err != nil {
			return false, err
		}
	}

	if r.State == wire.RotationRunning {
		if r.RollingBack || !matchesURLOrRoot(s.material, r.ToValue, s.newURLOrRoot) {
			return false, fault.New(fault.Refused, wire.CodeConflict, "another rotation of the %s is running", DisplayName(s.material)).
				WithHint("fleet rotate %s --status shows it; --resume waits for it; --abort returns to the previous version", phrase.RotateSubcommand(s.material))
		}
		if s.material == wire.MaterialURL { // the user typed this URL, so remember it for a later --resume
			return true, s.Plane.RecordURLs(ctx, s.newURLOrRoot)
		}
		return true, nil
	}

	if matchesURLOrRoot(s.material, r.Value, s.newURLOrRoot) {
		if r.State == wire.RotationDone && s.isBehind() { // nobody watched the rotation finish, so do its last step now
			return true, s.Plane.TeamChangeQueue().Queue(localstate.TeamChange{Kind: localstate.ChangePlane})
		}
		return false, fault.New(fault.Refused, wire.CodeConflict, "the plane already has this %s", DisplayName(s.material))
	}

	return false, s.signStatement(ctx, r, s.newURLOrRoot, req)
}

// isBehind reports whether this workstation or the team's directory lacks the value that the user has typed.
func (s *signedRotator) isBehind() bool {
	p := s.Plane
	if strings.TrimSpace(p.CurrentMaterial(s.material)) != strings.TrimSpace(s.newURLOrRoot) {
		return true
	}

	switch v := p.Team(); {
	case v == nil || v.Settings == nil:
		return false
	case s.material == wire.MaterialURL:
		return v.Settings.PlaneURL != p.URL()
	default:
		return !p.RootsMatchPin(v.Settings.PlaneCAPin)
	}
}

// recordIfPending lets a later command finish a rotation that this one may not see end.
func (s *signedRotator) recordIfPending(ctx context.Context, r wire.MaterialRotation) error {
	var pending localstate.PendingRotation
	switch {
	case r.State != wire.RotationRunning || r.RollingBack:
	case s.newURLOrRoot == "": // --resume leaves the record as it is
		return nil
	default:
		pending = localstate.PendingRotation{From: s.Plane.CurrentMaterial(s.material), To: s.newURLOrRoot, BegunAt: time.Now()}
	}
	return s.Plane.SetPendingRotation(ctx, s.material, pending)
}

// updateLocalTrust implements rotator. It stores a new URL or root only after the plane has accepted it, because fleet passes the
// roots that it trusts on to every machine that it installs.
//
// During a rotation, fleet trusts both roots, since either may have issued the plane's certificate. Afterward the plane
// says which one remains, but it can only choose among those that fleet already trusts.
func (s *signedRotator) updateLocalTrust(ctx context.Context, r wire.MaterialRotation) error {
	if s.signedStatement != nil {
		if err := s.Plane.RecordURLs(ctx, s.signedStatement.NewURL, s.signedStatement.PlaneURLs...); err != nil {
			return err
		}
	}

	if s.material != wire.MaterialTrust {
		return s.recordIfPending(ctx, r)
	}
	if err := s.updateTrustedRoots(ctx, s.Plane, r); err != nil {
		return err
	}
	if err := s.recordIfPending(ctx, r); err != nil {
		return err
	}
	if moved := s.Plane.StateAtNewURL(s.Dirs); moved != nil { // fleet rotate url has finished meanwhile
		return s.updateTrustedRoots(ctx, moved, r)
	}

	return nil
}

func (s *signedRotator) updateTrustedRoots(ctx context.Context, plane *localstate.Plane, r wire.MaterialRotation) error {
	if s.newURLOrRoot == wire.SystemRoots || plane.RootsPEM() == wire.SystemRoots || r.Value == wire.SystemRoots {
		return s.switchToOrFromSystemRoots(ctx, plane, r)
	}

	if s.newURLOrRoot != "" {
		if err := plane.AddRoots(ctx, s.newURLOrRoot); err != nil {
			return err
		}
	}

	if r.State == wire.RotationRunning {
		return nil
	}

	return plane.KeepOnlyRoots(ctx, r.Value)
}

// switchToOrFromSystemRoots is updateTrustedRoots for a rotation to or from the operating system's roots. The plane serves both
// certificates meanwhile, so fleet switches only when the rotation is done, and only to the value that the user named.
func (s *signedRotator) switchToOrFromSystemRoots(ctx context.Context, plane *localstate.Plane, r wire.MaterialRotation) error {
	switch {
	case r.State != wire.RotationDone || matchesURLOrRoot(s.material, plane.RootsPEM(), r.Value):
	case s.newURLOrRoot != "" && matchesURLOrRoot(s.material, r.Value, s.newURLOrRoot):
		return plane.SetRoots(ctx, s.newURLOrRoot)
	default:
		s.Notef("the root that this workstation trusts is unchanged; to update it, run fleet login %s with the new --ca-pin", plane.URL())
	}
	return nil
}

// checkPublicCertificate returns an error unless the roots of this workstation's system verify the plane.
func (s *signedRotator) checkPublicCertificate(ctx context.Context) error {
	client, err := s.AnonymousClient(s.Plane.URL(), planeclient.SystemRoots)
	if err != nil {
		return err
	}
	// The request has no token, so the plane's refusal is the expected answer.
	_, err = client.MaterialRotation(ctx, s.material)
	if err == nil || fault.Of(err).Code == wire.CodeLoginRequired {
		return nil
	}
	return fault.New(fault.Refused, wire.CodeConflict, "cannot verify the plane's certificate with the system roots: %s", err).
		WithHint("first start the plane with planed serve --tls-cert FILE --tls-key FILE; machines keep working in the meantime")
}

// loadNewRoot returns the root that --to names as PEM, or wire.SystemRoots.
func (s *signedRotator) loadNewRoot(ctx context.Context) (string, error) {
	to := s.request.To
	if to == wire.SystemRoots {
		return to, s.checkPublicCertificate(ctx)
	}

	if strings.HasPrefix(to, "sha256:") {
		root, err := planeclient.FetchPinnedRoot(ctx, s.Plane.URL(), to)
		f, ok := errors.AsType[*fault.Error](err)
		if ok && f.Code == "plane_pin_mismatch" {
			return "", fault.New(fault.Refused, "plane_pin_mismatch", "the plane does not present a root with the pin %s", to).
				WithHint("on the plane's host, run planed ca new-root, and then send SIGHUP to planed")
		}
		return root, err
	}

	b, err := textfile.ReadDecoded(to, 1<<20)
	if err != nil {
		return "", fmt.Errorf("cannot read the new root: %w", err)
	}

	return planeclient.ParseSingleRoot(b)
}

// prepareAbort prepares to roll the rotation back. If machines may have switched already, it signs a new statement
// that tells them to return to the old URL or root certificate.
func (s *signedRotator) prepareAbort(ctx context.Context, current fetchRotation, req *wire.RotationRequest) error {
	r, err := current()
	runsForward := err == nil && r.State == wire.RotationRunning && !r.RollingBack
	if !runsForward || r.Step == wire.StepWiden || r.Step == wire.StepNarrow {
		return err // either no signature is needed, or the plane will refuse the abort and explain why
	}

	// The plane reports the old value, and a compromised plane could substitute a different host or root.
	// fleet therefore signs only a value that it already trusts.
	if s.material == wire.MaterialURL {
		if r.FromValue != s.Plane.URL() {
			return fault.New(fault.Refused, wire.CodeConflict,
				"cannot abort: the plane reports %s as its previous URL, but fleet uses %s", phrase.Sanitize(r.FromValue), s.Plane.URL()).
				WithHint("if that URL belongs to your plane, log in with fleet login %s, and run this command again", printable.ShellCommand(r.FromValue))
		}
		return s.signStatement(ctx, r, r.FromValue, req)
	}

	if r.FromValue == wire.SystemRoots && s.Plane.RootsPEM() == wire.SystemRoots {
		return s.signStatement(ctx, r, r.FromValue, req)
	}

	root, err := planeclient.ParseSingleRoot([]byte(r.FromValue))
	if err != nil || !planeclient.HasRoot(s.Plane.RootsPEM(), root) {
		return fault.New(fault.Refused, wire.CodeConflict, "cannot abort: fleet does not know the plane's previous root certificate")
	}

	return s.signStatement(ctx, r, root, req)
}

// onPoll implements rotator. During a URL rotation, it connects to the new URL, because the rotation proceeds only after
// a client has reached that URL. The connection carries the login token, so fleet connects only to a URL that the
// user has typed or signed. When the rotation is done, fleet saves the new URL.
func (s *signedRotator) onPoll(ctx context.Context, r wire.MaterialRotation) {
	if s.material != wire.MaterialURL {
		return
	}

	switch {
	case r.State == wire.RotationDone && r.Value != s.Plane.URL():
		if !s.isConfirmedNewURL(r.Value) {
			s.Notef("the plane reports %s as its new URL; if that URL belongs to your plane, log in with fleet login %s", r.Value, printable.ShellCommand(r.Value))
			return
		}
		s.movedToURL = r.Value
		if err := s.Plane.MoveToURL(ctx, s.Dirs, r.Value); err != nil {
			s.Notef("the plane is now at %s; log in there, because fleet could not switch automatically: %s", r.Value, err)
			return
		}
		s.Notef("fleet now uses the plane at %s", r.Value)
	case r.State == wire.RotationRunning && r.Step == wire.StepWiden && !r.RollingBack:
		problem := ""
		if !s.isConfirmedNewURL(r.ToValue) {
			problem = "you have not confirmed that URL; if it belongs to your plane, run fleet rotate url --to " + printable.ShellCommand(r.ToValue)
		} else if err := s.checkReachable(ctx, r.ToValue); err != nil && ctx.Err() == nil {
			problem = err.Error()
		}
		if problem != "" && problem != s.lastPrintedProblem {
			s.Notef("the rotation is waiting until this workstation can reach the plane at %s: %s", r.ToValue, problem)
		}
		s.lastPrintedProblem = problem
	}
}

// isConfirmedNewURL reports whether the user has typed or signed url as the plane's new URL.
func (s *signedRotator) isConfirmedNewURL(url string) bool {
	if s.newURLOrRoot != "" {
		return url == s.newURLOrRoot
	}
	u, err := s.Plane.URLs()
	return err == nil && u.RotatingTo != "" && url == u.RotatingTo
}

// checkReachable checks that the plane answers at another URL.
func (s *signedRotator) checkReachable(ctx context.Context, url string) error {
	if s.newURLClient == nil {
		client, err := s.Client.WithURL(url)
		if err != nil {
			return err
		}
		s.newURLClient = client
	}

	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	r, err := s.newURLClient.MaterialRotation(ctx, s.material)
	if err != nil || r.RequestHost == "" {
		return err
	}

	if arrived, _ := wire.NormalizePlaneURL("https://" + r.RequestHost); arrived != url {
		return fmt.Errorf("a proxy changes the Host header to %q; nginx needs proxy_set_header Host $http_host", r.RequestHost)
	}

	return nil
}

// matchesURLOrRoot reports whether two URLs are equal or, for root certificates, whether the PEM bundle `a` contains the
// certificate `b`.
func matchesURLOrRoot(kind, a, b string) bool {
	if kind == wire.MaterialTrust && b != wire.SystemRoots {
		return planeclient.HasRoot(a, b)
	}
	return a == b
}
