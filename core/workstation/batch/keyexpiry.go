package batch

import (
	"context"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// maxKeyExpiryReports limits how many machines' reports signingKeyExpiry reads to find out when a key expires.
const maxKeyExpiryReports = 100

// warnOfKeyExpiry warns if the signing key expires within two weeks or has already expired. An unattended job that does
// not wait for results would otherwise never notice that the machines refuse its orders.
func (c *Client) warnOfKeyExpiry(ctx context.Context, pending []*PendingOrder, now time.Time) {
	if !c.WarnOnKeyExpiry {
		return
	}

	key, err := c.SigningKey.PublicKey()
	if err != nil {
		return // signing reports it
	}

	fingerprint := ssh.FingerprintSHA256(key)
	until, renew := c.signingKeyExpiry(ctx, fingerprint, pending)
	if until.IsZero() || until.Sub(now) > wire.JobExpiryNotice {
		return
	}

	c.WarnOnKeyExpiry = false
	c.Progress.Notef("fleet: warning: machines accept the key %s only until %s\nto extend it, run its %s command again with a later --until",
		fingerprint, printable.LocalTime(until), renew)
}

// signingKeyExpiry returns when a key expires, and which command set that time. It uses the member list, or for a key outside the
// team, the earliest expiry that the machines report. The time is zero if the key never expires, or if fleet cannot
// tell.
func (c *Client) signingKeyExpiry(ctx context.Context, fingerprint string, pending []*PendingOrder) (until time.Time, setBy string) {
	if inForce, _ := c.Plane.MemberLists().InForce(); inForce != nil {
		if key, found := teamlist.FindKey(inForce.Keys, fingerprint); found {
			if key.Limits != nil {
				until = key.Limits.ValidUntil.Time
			}
			return until, "fleet team add"
		}
	}

	var ids []string
	for _, po := range pending[:min(len(pending), maxKeyExpiryReports)] {
		ids = append(ids, po.ID)
	}

	reports, _ := c.Client.ReportedSigners(ctx, ids) // a token without the scope read gets none
	for _, report := range reports {
		if end, ends := report.ValidUntilByKey[fingerprint]; ends && (until.IsZero() || end.Before(until)) {
			until = end.Time
		}
	}

	return until, "fleet signers add"
}
