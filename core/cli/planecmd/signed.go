package planecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

func rotateURLCommand() *command.Command {
	return &command.Command{Name: "url", Args: "--to URL [--leave MACHINE…]", Summary: "change the URL of the plane on all machines", Max: -1,
		Help: `The plane must be reachable at both URLs until the rotation ends. Use a second name for the
same address, or start planed serve with --listen twice.

fleet signs the new URL with your SSH key, because a machine accepts it only from one of its
signers (fleet install --signers). A machine tests the new URL first. It keeps the old one if
the plane does not answer there.

The steps are those of fleet rotate gate. In the first step, the plane gets a certificate for
both URLs, and this command connects to the new one. After the last step, the old URL
only tells machines the new one. A machine that was offline returns by itself as long as the
old URL leads to the plane.

--abort signs the old URL again. After the rotation, other people must log in at the new URL.
If --timeout ends first, the exit code is 8.`,
		Flags: materialFlags(
			command.String(nil, "to", "", "new `URL`, https://HOST[:PORT]"),
			alsoFlag(),
			command.String(nil, "key", "", ask.KeyUsage+" (default: your login key)")),
		Run: func(ctx context.Context, c *command.Call) error { return rotateSigned(ctx, c, wire.MaterialURL) }}
}

func rotateCACommand() *command.Command {
	return &command.Command{Name: "ca", Args: "--to PIN|FILE [--leave MACHINE…]", Summary: "change the root certificate of the plane on all machines", Max: -1,
		Help: `First run planed ca new-root on the plane's host. It creates a root and prints its pin. After
a SIGHUP, the plane uses a certificate that both roots verify.

fleet signs the new root with your SSH key, because a machine accepts it only from one of its
signers (fleet install --signers). A machine tests a connection that only the new root
verifies. It keeps the old root if that fails.

The steps are those of fleet rotate gate. After the last step, machines no longer trust the
old root. A machine that was offline returns by itself until the next planed ca renew.

--abort signs the old root again. After the rotation, other people must log in again with the
new pin. If --timeout ends first, the exit code is 8.`,
		Flags: materialFlags(
			command.String(nil, "to", "", "`PIN` of the new root, sha256:HEX, or a file with its certificate"),
			alsoFlag(),
			command.String(nil, "key", "", ask.KeyUsage+" (default: your login key)")),
		Run: func(ctx context.Context, c *command.Call) error { return rotateSigned(ctx, c, wire.MaterialTrust) }}
}

func rotateSigned(ctx context.Context, c *command.Call, kind string) error {
	if err := checkMaterial(c, kind); err != nil {
		return err
	}
	to, err := checkTo(c, kind)
	if err != nil {
		return err
	}
	known, client, err := operator.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	s := &SignedMover{What: kind, to: to, call: c, Known: known, client: client}
	return rotateMaterial(ctx, c, client, s)
}

// checkTo validates --to, --also and --key before fleet connects. For a URL rotation, it returns the new URL,
// normalized by wire.PlaneURL. A new root certificate is not read until later.
func checkTo(c *command.Call, kind string) (url string, err error) {
	if _, err := also(c); err != nil {
		return "", err
	}
	if k := c.String("key"); k != "" {
		if _, err := os.Stat(k); err != nil {
			return "", fmt.Errorf("cannot read the key: %w", err)
		}
	}
	switch to := c.String("to"); {
	case !c.IsSet("to"):
	case kind == wire.MaterialURL:
		if url, err = wire.PlaneURL(to); err != nil {
			return "", fault.Usagef("--to: %s", err)
		}
	case strings.HasPrefix(to, "sha256:"):
		if _, err := planeclient.ParsePin(to); err != nil {
			return "", err
		}
	default:
		if _, err := os.Stat(to); err != nil {
			return "", fmt.Errorf("cannot read the new root: %w", err)
		}
	}
	return url, nil
}

// SignedMover rotates the plane's URL or root certificate. Both changes need a person's signature.
type SignedMover struct {
	What   string
	to     string // the new URL or root certificate
	call   *command.Call
	Known  *operator.Plane
	client *planeclient.Client

	there   *planeclient.Client // client for the new URL
	trouble string
}

func (s *SignedMover) kind() string { return s.What }

// begin signs the new URL or root certificate, unless a rotation to that value is already running.
func (s *SignedMover) begin(ctx context.Context, now func() (wire.MaterialRotation, error), req *wire.RotationRequest) (joins bool, err error) {
	r, err := now()
	if err != nil {
		return false, err
	}
	if s.What == wire.MaterialTrust {
		if s.to, err = s.newRoot(ctx); err != nil {
			return false, err
		}
	}
	if r.State == wire.RotationRunning {
		if r.Back || !same(s.What, r.ToValue, s.to) {
			return false, fault.New(fault.Refused, wire.CodeConflict, "another rotation of the %s is running", thing(s.What)).
				WithHint("fleet rotate %s --status shows it; --resume waits for it; --abort returns to the previous version", word(s.What))
		}
		if s.What == wire.MaterialURL { // the person typed this URL, so remember it for a later --resume
			return true, s.Known.KeepURLs(ctx, s.to)
		}
		return true, nil
	}
	if same(s.What, r.Value, s.to) {
		return false, fault.New(fault.Refused, wire.CodeConflict, "the plane already has this %s", thing(s.What))
	}
	if err := s.sign(ctx, r, s.to, req); err != nil || s.What != wire.MaterialTrust {
		return false, err
	}
	// During the rotation, either the old or the new root may have issued the plane's certificate, so fleet
	// trusts both from now on.
	return false, s.Known.AddRoots(ctx, s.to)
}

// newRoot returns the root that --to names, as PEM.
func (s *SignedMover) newRoot(ctx context.Context) (string, error) {
	if s.Known.RootsPEM() == planeclient.SystemRoots {
		return "", fault.New(fault.Refused, wire.CodeConflict, "%s uses a public certificate, so it has no root to rotate", s.Known.URL())
	}
	to := s.call.String("to")
	if strings.HasPrefix(to, "sha256:") {
		root, err := planeclient.VerifyPin(ctx, s.Known.URL(), to)
		var f *fault.Error
		if errors.As(err, &f) && f.Code == "plane_pin_mismatch" {
			return "", fault.New(fault.Refused, "plane_pin_mismatch", "the plane does not present a root with the pin %s", to).
				WithHint("on the plane's host, run planed ca new-root, and then send SIGHUP to planed")
		}
		return root, err
	}
	b, err := textfile.ReadFile(to, 1<<20)
	if err != nil {
		return "", fmt.Errorf("cannot read the new root: %w", err)
	}
	return planeclient.OneRoot(b)
}

// Abort prepares to roll the rotation back. If machines may have switched already, it signs a new statement
// that tells them to return to the old URL or root certificate.
func (s *SignedMover) Abort(ctx context.Context, now func() (wire.MaterialRotation, error), req *wire.RotationRequest) error {
	r, err := now()
	if err != nil || r.State != wire.RotationRunning || r.Back || r.Step == wire.StepWiden || r.Step == wire.StepNarrow {
		return err // either no signature is needed, or the plane will refuse the abort and explain why
	}
	// The plane reports the old value, and a compromised plane could substitute a different host or root.
	// fleet therefore signs only a value that it already trusts.
	if s.What == wire.MaterialURL {
		if r.FromValue != s.Known.URL() {
			return fault.New(fault.Refused, wire.CodeConflict, "cannot abort: the plane reports %s as its previous URL, but fleet uses %s", view.Clean(r.FromValue), s.Known.URL()).
				WithHint("if that URL belongs to your plane, log in with fleet login %s, and run this command again", command.Quote(r.FromValue))
		}
		return s.sign(ctx, r, r.FromValue, req)
	}
	root, err := planeclient.OneRoot([]byte(r.FromValue))
	if err != nil || !planeclient.HasRoot(s.Known.RootsPEM(), root) {
		return fault.New(fault.Refused, wire.CodeConflict, "cannot abort: fleet does not know the plane's previous root certificate")
	}
	return s.sign(ctx, r, root, req)
}

// seen implements mover. During a URL rotation, it connects to the new URL, because the rotation proceeds only after
// a client has reached that URL. The connection carries the login token, so fleet connects only to a URL that the
// person has typed or signed. When the rotation is done, fleet saves the new URL.
func (s *SignedMover) seen(ctx context.Context, r wire.MaterialRotation) {
	if s.What != wire.MaterialURL {
		return
	}
	switch {
	case r.State == wire.RotationDone && r.Value != s.Known.URL():
		if !s.named(r.Value) {
			s.call.Notef("the plane reports %s as its new URL; if that URL belongs to your plane, log in with fleet login %s", r.Value, command.Quote(r.Value))
			return
		}
		if err := s.Known.Follow(ctx, operator.DirsOf(s.call.Getenv), r.Value); err != nil {
			s.call.Notef("the plane is now at %s; log in there, because fleet could not switch automatically: %s", r.Value, err)
			return
		}
		s.call.Notef("fleet now uses the plane at %s", r.Value)
	case r.State == wire.RotationRunning && r.Step == wire.StepWiden && !r.Back:
		trouble := ""
		if !s.named(r.ToValue) {
			trouble = "you have not confirmed that URL; if it belongs to your plane, run fleet rotate url --to " + command.Quote(r.ToValue)
		} else if err := s.reach(ctx, r.ToValue); err != nil {
			trouble = err.Error()
		}
		if trouble != "" && trouble != s.trouble && ctx.Err() == nil {
			s.call.Notef("the rotation waits until this computer can reach the plane at %s: %s", r.ToValue, trouble)
		}
		s.trouble = trouble
	}
}

// named reports whether the person has typed or signed url as the plane's new URL.
func (s *SignedMover) named(url string) bool {
	if s.to != "" {
		return url == s.to
	}
	u, err := s.Known.URLs()
	return err == nil && u.To != "" && url == u.To
}

// reach checks that the plane answers at another URL.
func (s *SignedMover) reach(ctx context.Context, url string) error {
	if s.there == nil {
		var err error
		if s.there, err = s.client.At(url); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := s.there.MaterialRotation(ctx, s.What)
	return err
}

// same reports whether two URLs are equal or, for root certificates, whether the PEM bundle `a` contains the
// certificate `b`.
func same(kind, a, b string) bool {
	if kind == wire.MaterialTrust {
		return planeclient.HasRoot(a, b)
	}
	return a == b
}
