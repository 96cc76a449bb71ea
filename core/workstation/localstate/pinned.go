package localstate

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
)

// A URL and a CA pin (--ca-pin) are enough to identify a plane, so an automation token can be used without
// logging in first.
//
// The invariants: fleet stores a root certificate only after the plane has presented a chain that matches
// the pin, and sends no token before that. A pin is never ignored. Only `fleet login` can replace the root
// certificate that is stored with a login, so a stray environment variable cannot send the login session to another
// server.

// FetchPinnedRoots fetches the plane's root certificate, verifies it against the pin, and returns it as PEM. The
// special pin "system" selects the operating system's root certificates.
func FetchPinnedRoots(ctx context.Context, url, pin string) (string, error) {
	if pin == planeclient.SystemRoots {
		return pin, nil
	}
	return planeclient.FetchPinnedRoot(ctx, url, pin)
}

// openPlaneWithPin is like OpenPlane, but also accepts a plane that this workstation does not know yet. It then fetches
// and stores the plane's root certificate. The default plane does not change.
//
// A container often has no home directory that it can write to. If the caller has an automation token
// ("token" is true), openPlaneWithPin then keeps the root certificate only in memory.
func (d Dirs) openPlaneWithPin(ctx context.Context, url, pin string, token bool) (*Plane, error) {
	var noState error
	p, err := d.OpenPlane(url)
	if errors.Is(err, errNoState) && token {
		noState, err = err, ErrNoPlane
	}

	switch {
	case err == nil:
		if ok, err := rootsMatchPin(p.RootsPEM(), pin); ok || err != nil {
			return p, err
		}
		if url = p.URL(); p.Login().Person() != "" {
			return nil, pinMismatchError(url)
		}
	case !errors.Is(err, ErrNoPlane):
		return nil, err
	case url == "":
		return nil, fault.Usagef("a CA pin is set, but the plane's URL is missing").WithHint("set FLEET_PLANE, or add --plane URL")
	}

	if url, err = NormalizeURL(url); err != nil {
		return nil, err
	}

	roots, err := FetchPinnedRoots(ctx, url, pin)
	if err != nil {
		return nil, err
	}
	if noState != nil {
		return &Plane{record: planeRecord{URL: url, RootsPEM: roots}, noStateErr: noState}, nil
	}

	p = &Plane{}
	if p.dir, err = d.planeDir(url); err != nil {
		return nil, err
	}

	return p, p.updateJSON(ctx, "plane.json", &p.record, func() error {
		if p.record.Person != "" && p.record.RootsPEM != roots { // a concurrent login has stored different root certificates
			return pinMismatchError(url)
		}
		p.record.URL, p.record.RootsPEM = url, roots
		return nil
	})
}

func pinMismatchError(url string) error {
	return fault.New(fault.Refused, "plane_pin_mismatch", "the pin does not match the root certificate that was stored when you logged in to %s", url).
		WithHint("fleet config shows where the pin is set; if the pin is correct, run fleet login with it")
}

// rootsMatchPin reports whether one of the root certificates matches a pin.
func rootsMatchPin(roots, pin string) (bool, error) {
	if pin == planeclient.SystemRoots {
		return roots == pin, nil
	}

	want, err := planeclient.ParsePin(pin)
	if err != nil {
		return false, err
	}

	for block, rest := pem.Decode([]byte(roots)); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && sha256.Sum256(c.RawSubjectPublicKeyInfo) == want {
			return true, nil
		}
	}

	return false, nil
}

// RootsMatchPin reports whether one of the plane's stored roots matches a pin.
func (p *Plane) RootsMatchPin(pin string) bool {
	has, _ := rootsMatchPin(p.RootsPEM(), pin) // a malformed pin matches nothing
	return has
}

// ActiveRootPin returns the pin of the plane's root certificate, or "" if the plane uses a publicly trusted
// certificate. If this workstation trusts several roots, as it does after a rotation, ActiveRootPin connects to the
// plane to find out which one is in use.
func ActiveRootPin(ctx context.Context, url, rootsPEM string) (_ string, err error) {
	var pins []string
	for block, rest := pem.Decode([]byte(rootsPEM)); block != nil; block, rest = pem.Decode(rest) {
		root, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return "", fmt.Errorf("cannot read the plane's stored root certificate: %w", err)
		}
		pins = append(pins, fmt.Sprintf("sha256:%x", sha256.Sum256(root.RawSubjectPublicKeyInfo)))
	}

	if len(pins) == 1 {
		return pins[0], nil
	}

	for _, pin := range slices.Backward(pins) {
		if _, err = planeclient.FetchPinnedRoot(ctx, url, pin); err == nil {
			return pin, nil
		}
	}

	return "", err
}
