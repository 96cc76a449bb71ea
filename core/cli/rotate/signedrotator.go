package rotate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/core/workstation/localstate"
)

// signedOptions are the options of fleet rotate url and fleet rotate ca.
type signedOptions struct {
	rolloutOptions
	to        string
	extraURLs []string
	key       string
}

func (o *signedOptions) flags(toUsage string) command.Flags {
	return command.Flags{
		command.String(&o.to, "to", "", toUsage).TrackSet(&o.toSet),
		command.Strings(&o.extraURLs, "also", "confirm that `URL` also belongs to this plane; may be given more than once"),
		command.String(&o.key, "key", "", keyring.FlagUsage+" (default: your login key)"),
	}.With(o.rolloutOptions.flags()...)
}

// check validates everything except the value of --to.
func (o signedOptions) check(c *command.Call, kind string) error {
	if err := o.rolloutOptions.check(c, kind); err != nil {
		return err
	}
	if _, err := o.confirmedURLs(); err != nil {
		return err
	}
	if o.key == "" {
		return nil
	}

	if _, err := os.Stat(o.key); err != nil {
		return fmt.Errorf("cannot read the key: %w", err)
	}

	return nil
}

// confirmedURLs returns the normalized URLs from the --also flags.
func (o signedOptions) confirmedURLs() (urls []string, err error) {
	for _, text := range o.extraURLs {
		u, err := wire.NormalizePlaneURL(text)
		if err != nil {
			return nil, fault.Usagef("--also: %s", err)
		}
		urls = append(urls, u)
	}
	return urls, nil
}

// signedRotator rotates the plane's URL or root certificate. Both changes need a user's signature.
type signedRotator struct {
	material string // wire.MaterialURL or wire.MaterialTrust
	newValue string // the new URL or root certificate
	opts     signedOptions
	call     *factory.Call
	plane    *localstate.Plane
	client   *planeclient.Client

	statement   *wire.Statement     // the statement that this command has signed, if any
	movedTo     string              // the confirmed URL, once the rotation is done
	newClient   *planeclient.Client // client for the new URL
	lastProblem string              // the last problem with the new URL that was printed
}

func (s *signedRotator) kind() string { return s.material }

// prepareStart signs the new URL or root certificate, unless a rotation to that value is already running.
func (s *signedRotator) prepareStart(ctx context.Context, current fetchRotation, req *wire.RotationRequest) (joins bool, err error) {
	r, err := current()
	if err != nil {
		return false, err
	}

	if s.material == wire.MaterialTrust {
		s.newValue, err = s.newRoot(ctx)
		if err != nil {
			return false, err
		}
	}

	if r.State == wire.RotationRunning {
		if r.RollingBack || !matchesValue(s.material, r.ToValue, s.newValue) {
			return false, fault.New(fault.Refused, wire.CodeConflict, "another rotation of the %s is running", materialName(s.material)).
				WithHint("fleet rotate %s --status shows it; --resume waits for it; --abort returns to the previous version", phrase.RotateSubcommand(s.material))
		}
		if s.material == wire.MaterialURL { // the user typed this URL, so remember it for a later --resume
			return true, s.plane.RecordURLs(ctx, s.newValue)
		}
		return true, nil
	}

	if matchesValue(s.material, r.Value, s.newValue) {
		return false, fault.New(fault.Refused, wire.CodeConflict, "the plane already has this %s", materialName(s.material))
	}

	return false, s.sign(ctx, r, s.newValue, req)
}

// updateTrust implements rotator. It stores a new URL or root only after the plane has accepted it, because fleet passes the
// roots that it trusts on to every machine that it installs.
//
// During a rotation, fleet trusts both roots, since either may have issued the plane's certificate. Afterward the plane
// says which one remains, but it can only choose among those that fleet already trusts.
func (s *signedRotator) updateTrust(ctx context.Context, r wire.MaterialRotation) error {
	if s.statement != nil {
		if err := s.plane.RecordURLs(ctx, s.statement.URL, s.statement.Planes...); err != nil {
			return err
		}
	}

	if s.material != wire.MaterialTrust {
		return nil
	}
	if err := s.recordRoots(ctx, s.plane, r); err != nil {
		return err
	}
	if moved := s.plane.Successor(s.call.Factory.Dirs); moved != nil { // fleet rotate url has finished meanwhile
		return s.recordRoots(ctx, moved, r)
	}

	return nil
}

func (s *signedRotator) recordRoots(ctx context.Context, plane *localstate.Plane, r wire.MaterialRotation) error {
	if s.newValue == wire.SystemRoots || plane.RootsPEM() == wire.SystemRoots || r.Value == wire.SystemRoots {
		return s.recordWithSystemRoots(ctx, plane, r)
	}

	if s.newValue != "" {
		if err := plane.AddRoots(ctx, s.newValue); err != nil {
			return err
		}
	}

	if r.State == wire.RotationRunning {
		return nil
	}

	return plane.KeepOnlyRoots(ctx, r.Value)
}

// recordWithSystemRoots is record for a rotation to or from the operating system's roots. The plane serves both
// certificates meanwhile, so fleet switches only when the rotation is done, and only to the value that the user named.
func (s *signedRotator) recordWithSystemRoots(ctx context.Context, plane *localstate.Plane, r wire.MaterialRotation) error {
	switch {
	case r.State != wire.RotationDone || matchesValue(s.material, plane.RootsPEM(), r.Value):
	case s.newValue != "" && matchesValue(s.material, r.Value, s.newValue):
		return plane.SetRoots(ctx, s.newValue)
	default:
		s.call.Notef("the root that this workstation trusts is unchanged; to update it, run fleet login %s with the new --ca-pin", plane.URL())
	}
	return nil
}

// checkPublicCertificate returns an error unless the roots of this workstation's system verify the plane.
func (s *signedRotator) checkPublicCertificate(ctx context.Context) error {
	client, err := s.call.Factory.AnonymousClient(s.plane.URL(), planeclient.SystemRoots)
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

// newRoot returns the root that --to names as PEM, or wire.SystemRoots.
func (s *signedRotator) newRoot(ctx context.Context) (string, error) {
	to := s.opts.to
	if to == wire.SystemRoots {
		return to, s.checkPublicCertificate(ctx)
	}

	if strings.HasPrefix(to, "sha256:") {
		root, err := planeclient.VerifyPin(ctx, s.plane.URL(), to)
		var f *fault.Error
		if errors.As(err, &f) && f.Code == "plane_pin_mismatch" {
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
		if r.FromValue != s.plane.URL() {
			return fault.New(fault.Refused, wire.CodeConflict,
				"cannot abort: the plane reports %s as its previous URL, but fleet uses %s", phrase.Sanitize(r.FromValue), s.plane.URL()).
				WithHint("if that URL belongs to your plane, log in with fleet login %s, and run this command again", command.Quote(r.FromValue))
		}
		return s.sign(ctx, r, r.FromValue, req)
	}

	if r.FromValue == wire.SystemRoots && s.plane.RootsPEM() == wire.SystemRoots {
		return s.sign(ctx, r, r.FromValue, req)
	}

	root, err := planeclient.ParseSingleRoot([]byte(r.FromValue))
	if err != nil || !planeclient.HasRoot(s.plane.RootsPEM(), root) {
		return fault.New(fault.Refused, wire.CodeConflict, "cannot abort: fleet does not know the plane's previous root certificate")
	}

	return s.sign(ctx, r, root, req)
}

// observe implements rotator. During a URL rotation, it connects to the new URL, because the rotation proceeds only after
// a client has reached that URL. The connection carries the login token, so fleet connects only to a URL that the
// user has typed or signed. When the rotation is done, fleet saves the new URL.
func (s *signedRotator) observe(ctx context.Context, r wire.MaterialRotation) {
	if s.material != wire.MaterialURL {
		return
	}

	switch {
	case r.State == wire.RotationDone && r.Value != s.plane.URL():
		if !s.isConfirmed(r.Value) {
			s.call.Notef("the plane reports %s as its new URL; if that URL belongs to your plane, log in with fleet login %s", r.Value, command.Quote(r.Value))
			return
		}
		s.movedTo = r.Value
		if err := s.plane.MoveToURL(ctx, s.call.Factory.Dirs, r.Value); err != nil {
			s.call.Notef("the plane is now at %s; log in there, because fleet could not switch automatically: %s", r.Value, err)
			return
		}
		s.call.Notef("fleet now uses the plane at %s", r.Value)
	case r.State == wire.RotationRunning && r.Step == wire.StepWiden && !r.RollingBack:
		problem := ""
		if !s.isConfirmed(r.ToValue) {
			problem = "you have not confirmed that URL; if it belongs to your plane, run fleet rotate url --to " + command.Quote(r.ToValue)
		} else if err := s.checkReachable(ctx, r.ToValue); err != nil && ctx.Err() == nil {
			problem = err.Error()
		}
		if problem != "" && problem != s.lastProblem {
			s.call.Notef("the rotation is waiting until this workstation can reach the plane at %s: %s", r.ToValue, problem)
		}
		s.lastProblem = problem
	}
}

// isConfirmed reports whether the user has typed or signed url as the plane's new URL.
func (s *signedRotator) isConfirmed(url string) bool {
	if s.newValue != "" {
		return url == s.newValue
	}
	u, err := s.plane.URLs()
	return err == nil && u.To != "" && url == u.To
}

// checkReachable checks that the plane answers at another URL.
func (s *signedRotator) checkReachable(ctx context.Context, url string) error {
	if s.newClient == nil {
		client, err := s.client.WithURL(url)
		if err != nil {
			return err
		}
		s.newClient = client
	}

	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	r, err := s.newClient.MaterialRotation(ctx, s.material)
	if err != nil || r.RequestHost == "" {
		return err
	}

	if arrived, _ := wire.NormalizePlaneURL("https://" + r.RequestHost); arrived != url {
		return fmt.Errorf("a proxy changes the Host header to %q; nginx needs proxy_set_header Host $http_host", r.RequestHost)
	}

	return nil
}

// matchesValue reports whether two URLs are equal or, for root certificates, whether the PEM bundle `a` contains the
// certificate `b`.
func matchesValue(kind, a, b string) bool {
	if kind == wire.MaterialTrust && b != wire.SystemRoots {
		return planeclient.HasRoot(a, b)
	}
	return a == b
}
