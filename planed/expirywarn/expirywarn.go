// Package expirywarn decides which certificates of the plane and which tokens need a warning. The status, the overviews,
// the metrics and the notifications all ask it, so they agree.
//
// # Rules
//
//   - Warnings start only in the last quarter of a certificate's or token's lifetime. A working ACME client renews
//     earlier, so it never triggers one.
//   - A command that uses an expiring token warns on standard error. Users see warnings for their own tokens, and
//     owners see every warning.
//   - If the plane is reloaded with an invalid certificate, it keeps serving the valid one. After a restart, it
//     serves the invalid one.
//   - A job gets a warning when its signing key nears its --until date. Outside a team, that requires a token with
//     the read scope.
//
// It must not know where certificates come from, or how a warning reaches a user.
package expirywarn

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

const (
	day = 24 * time.Hour
	// warningPeriod is how long before the end a warning starts. It is at most a quarter of the whole lifetime, because ACME
	// clients renew when a third is left.
	warningPeriod = 14 * day
	// caWarningPeriod replaces warningPeriod for the root and the intermediate, whose renewal needs a key from a safe.
	caWarningPeriod = 90 * day
	// shortTokenLifetime is the lifetime up to which a token is meant to run out, and causes no warning.
	shortTokenLifetime = 2 * day
)

// Kinds lists all values of wire.Expiry.Kind.
var Kinds = []string{wire.ExpiryCertificate, wire.ExpiryPages, wire.ExpiryIntermediate, wire.ExpiryRoot, wire.ExpiryToken}

// Watch finds what expires soon. A nil *Watch finds nothing.
type Watch struct {
	// CertificatesByKind returns the certificates in use, by wire.Expiry.Kind.
	CertificatesByKind func() map[string]*x509.Certificate
	Tokens             func(context.Context) ([]store.Token, error)
}

// Expiring returns the certificates and tokens that need a warning, the earliest first. It lists the tokens that "by" may
// see. If the tokens cannot be read, it returns the certificates together with the error.
func (w *Watch) Expiring(ctx context.Context, by machine.Requester, now time.Time) ([]wire.Expiry, error) {
	if w == nil {
		return nil, nil
	}

	var soon []wire.Expiry
	certificates := w.CertificatesByKind()
	for _, kind := range Kinds {
		c := certificates[kind]
		if c == nil {
			continue
		}
		ahead := warningPeriod
		if kind == wire.ExpiryIntermediate || kind == wire.ExpiryRoot {
			ahead = caWarningPeriod
		}
		if isWarningDue(c.NotBefore, c.NotAfter, now, ahead) {
			soon = append(soon, wire.Expiry{Kind: kind, ExpiresAt: wire.Time{Time: c.NotAfter}, Expired: now.After(c.NotAfter)})
		}
	}

	tokens, err := w.Tokens(ctx)
	for _, t := range tokens {
		visible := by.HasOwnerRole || t.Owner == by.Person
		isLongLived := t.ExpiresAt.Sub(t.CreatedAt) > shortTokenLifetime
		expiresSoon := now.Before(t.ExpiresAt) && isWarningDue(t.CreatedAt, t.ExpiresAt, now, warningPeriod)
		if visible && isLongLived && expiresSoon {
			soon = append(soon, wire.Expiry{Kind: wire.ExpiryToken, Name: t.Name, ExpiresAt: wire.Time{Time: t.ExpiresAt}})
		}
	}

	slices.SortStableFunc(soon, func(a, b wire.Expiry) int { return a.ExpiresAt.Compare(b.ExpiresAt.Time) })
	return soon, err
}

// TokenNeedsWarning reports whether the job that uses a token needs a warning.
func TokenNeedsWarning(t store.Token, now time.Time) bool {
	return t.ExpiresAt.Sub(t.CreatedAt) > shortTokenLifetime && t.ExpiresAt.Sub(now) <= wire.JobExpiryNotice
}

// isWarningDue reports whether the time for a warning has come.
func isWarningDue(from, until, now time.Time, ahead time.Duration) bool {
	return now.After(until) || until.Sub(now) <= min(ahead, until.Sub(from)/4)
}

// IsChainExpired reports whether clients refuse the plane, because the certificate chain of its URL has expired.
func (w *Watch) IsChainExpired(now time.Time) bool {
	if w == nil {
		return false
	}
	certificates := w.CertificatesByKind()
	expired := func(kind string) bool { return certificates[kind] != nil && now.After(certificates[kind].NotAfter) }
	if certificates[wire.ExpiryCertificate] != nil {
		return expired(wire.ExpiryCertificate)
	}
	return expired(wire.ExpiryIntermediate) || expired(wire.ExpiryRoot)
}
