package cli

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
)

const (
	schemaAuthority = "fleet.plane-ca/v1"
	schemaRenewal   = "fleet.plane-ca-renewal/v1"
)

// authorityDoc is the JSON document fleet.plane-ca/v1. It lists the plane's CA certificates.
type authorityDoc struct {
	Schema       string         `json:"schema"`
	TrustDomain  string         `json:"trust_domain"`
	Root         certificateDoc `json:"root"`
	Intermediate certificateDoc `json:"intermediate"`
	// Trusted lists the additional roots that are trusted during a root rotation.
	Trusted []certificateDoc `json:"trusted"`
}

type certificateDoc struct {
	Subject   string    `json:"subject"`
	Pin       string    `json:"pin"`
	NotBefore wire.Time `json:"not_before"`
	NotAfter  wire.Time `json:"not_after"`
	// RenewBy is the recommended deadline for replacing the certificate. For a root, it is two years before
	// expiry, which leaves time to distribute the new root to all machines and people.
	RenewBy wire.Time `json:"renew_by"`
}

const (
	rootAhead         = 2 * 365 * 24 * time.Hour
	intermediateAhead = 180 * 24 * time.Hour
)

func certificateOf(c *x509.Certificate, ahead time.Duration) certificateDoc {
	at := func(t time.Time) wire.Time { return wire.Time{Time: t.UTC()} }
	return certificateDoc{c.Subject.CommonName, ca.Pin(c), at(c.NotBefore), at(c.NotAfter), at(c.NotAfter.Add(-ahead))}
}

// renewalDoc is the document fleet.plane-ca-renewal/v1. With --rehearse, it says what a renewal
// would do.
type renewalDoc struct {
	Schema       string         `json:"schema"`
	Rehearsal    bool           `json:"rehearsal"`
	Intermediate certificateDoc `json:"intermediate"`
	Verified     []string       `json:"verified"`
}

type renewOptions struct {
	rootKey         string
	intermediateKey string
	rehearse        bool
	force           bool
}

func caCommand() *command.Command {
	var renew renewOptions
	return &command.Command{
		Name: "ca", Summary: "manage the plane's certificate authority",
		Sub: []*command.Command{
			newRootCommand(),
			{
				Name: "show", Summary: "show the CA certificates and when to renew them",
				Flags: append(command.JSONFlags(false), dataFlag()), Run: showAuthority,
			},
			{
				Name: "renew", Summary: "replace the intermediate certificate",
				Help: "Certificates issued by the old intermediate stay valid until they expire. A running plane loads\n" +
					"the new intermediate on SIGHUP, without a restart. --rehearse creates a new intermediate\n" +
					"and a new root in memory, verifies certificates that they issue, and writes nothing.\n\n" +
					"After a renewal, previous roots can no longer verify the plane. If any machine may still depend\n" +
					"on one, the command lists the machine and changes nothing.",
				Flags: append(command.JSONFlags(false), dataFlag(),
					command.String(&renew.rootKey, "root-key", "", "root key: a `FILE` or a pkcs11: URI (default: root.key in the data directory)"),
					command.String(&renew.intermediateKey, "intermediate-key", "",
						"keep the intermediate key in the hardware token at this pkcs11: `URI`; the key is created if missing"),
					command.Bool(&renew.rehearse, "rehearse", "test the renewal and write nothing"),
					command.Bool(&renew.force, "force", "renew even if this cuts off machines that still use a previous root"),
				),
				Run: func(ctx context.Context, c *command.Call) error { return renewAuthority(ctx, c, renew) },
			},
		},
	}
}

// authorityOf reads the certificate authority. This also works while the plane is running.
func authorityOf(c *command.Call) (string, *ca.Server, error) {
	dir, p, err := openDir(c)
	if err != nil {
		return "", nil, err
	}
	a, err := datadir.Authority(dir, p)
	return dir, a, err
}

func showAuthority(_ context.Context, c *command.Call) error {
	_, a, err := authorityOf(c)
	if err != nil {
		return err
	}

	doc := authorityDoc{Schema: schemaAuthority, TrustDomain: a.TrustDomain, Root: certificateOf(a.Root, rootAhead),
		Intermediate: certificateOf(a.Intermediate, intermediateAhead), Trusted: []certificateDoc{}}
	for _, r := range a.Trusted()[1:] {
		doc.Trusted = append(doc.Trusted, certificateOf(r, rootAhead))
	}

	if c.WantsJSON() {
		return c.Print(doc)
	}

	line := func(what string, d certificateDoc) {
		c.Stdout.Printf("%-12s %s, expires %s, renew by %s\n%-12s %s\n", what, d.Subject, d.NotAfter.Shown(), d.RenewBy.Shown(), "", d.Pin)
	}
	line("root", doc.Root)
	line("intermediate", doc.Intermediate)
	for _, d := range doc.Trusted {
		line("also trusted", d)
	}

	_, err = c.Stdout.Printf("%-12s %s\n", "trust_domain", doc.TrustDomain)
	return err
}

func renewAuthority(ctx context.Context, c *command.Call, opts renewOptions) error {
	rehearse := opts.rehearse
	dir, a, err := authorityOf(c)
	var lost *datadir.KeyError
	if errors.As(err, &lost) && !rehearse {
		c.Notef("%s; the renewal replaces this key", lost)
	} else if err != nil {
		return err
	}

	rootKey, err := datadir.RootKey(ctx, dir, opts.rootKey)
	if err != nil {
		return err
	}

	now := time.Now()
	if next, err := datadir.NextRoot(dir); err != nil {
		return err
	} else if next != nil && !rehearse {
		return fault.New(fault.Refused, wire.CodeConflict, "cannot renew the intermediate while the root is being replaced by %s", ca.Pin(next)).
			WithHint("finish replacing the root with fleet rotate ca --to %s, or cancel it with fleet rotate ca --abort", ca.Pin(next))
	}

	if len(a.Cross) > 0 && !rehearse {
		if err := checkNobodyIsCutOff(ctx, c, opts.force); err != nil {
			return err
		}
	}

	r, err := datadir.NewIntermediate(ctx, a.Root, rootKey, opts.intermediateKey, !rehearse, now)
	if err != nil {
		return err
	}

	next := &ca.Server{Root: a.Root, Intermediate: r.Certificate, Key: r.Key, URL: a.URL, Now: time.Now, Roots: a.Roots, TrustDomain: a.TrustDomain}
	doc := renewalDoc{Schema: schemaRenewal, Rehearsal: rehearse, Intermediate: certificateOf(r.Certificate, intermediateAhead)}
	type step struct {
		name string
		do   func() error
	}

	var steps []step
	if lost == nil {
		steps = append(steps, step{"certificates of the current intermediate are valid", func() error { return a.Try(now, a.Root) }})
	}

	steps = append(steps, step{"certificates of a new intermediate are valid", func() error { return next.Try(now, a.Root) }})
	if rehearse {
		steps = append(steps, step{
			"certificates of a new root are accepted if both roots are trusted, and refused if only the current root is",
			func() error { return a.RehearseRoot(now) },
		})
	} else {
		steps = append(steps, step{"the new intermediate is installed", func() error {
			if err := r.Use(dir); err != nil {
				return err
			}
			_, _, err := authorityOf(c)
			return err
		}})
	}

	for _, s := range steps {
		if err := s.do(); err != nil {
			return fmt.Errorf("cannot verify that %s: %w", s.name, err)
		}
		doc.Verified = append(doc.Verified, s.name)
	}

	if c.WantsJSON() {
		return c.Print(doc)
	}

	for _, words := range doc.Verified {
		c.Stdout.Printf("ok  %s\n", words)
	}

	if rehearse {
		c.Notef("This was a rehearsal. Nothing was written.")
		return nil
	}

	c.Notef("%s is installed. Send SIGHUP to the running plane to use it.", doc.Intermediate.Subject)
	return nil
}

// checkNobodyIsCutOff returns an error if a machine may still depend on a former root, which a renewal ends. With
// "force", it only prints that error.
func checkNobodyIsCutOff(ctx context.Context, c *command.Call, force bool) error {
	err := maintain(c, func(_ string, _ datadir.Plane, m admin.Maintenance) error {
		return refuseMachinesBehind(ctx, m)
	})
	if err != nil && force {
		c.Notef("%s", err)
		return nil
	}

	return err
}

func refuseMachinesBehind(ctx context.Context, m admin.Maintenance) error {
	behind, err := m.BehindOnRoots(ctx)
	if err != nil {
		return fmt.Errorf("cannot determine which machines still use a previous root: %w", err)
	}
	if behind.Count == 0 {
		return nil
	}
	return fault.New(fault.Refused, "machines_behind",
		"cannot renew: these machines may still use a previous root certificate and would lose access: %s", behind).
		WithHint("wait until they are back online, or delete them; if an online machine does not switch, fleet show explains why\n" +
			"with --force, you must run fleet install again for each machine that still uses a previous root")
}
