// Package depotwatch decides when a machine reports the warning depot_blocked.
//
// # Invariants
//
//   - A failed transfer only raises a suspicion. The warning requires two more failures, each after a new check-in, over at
//     least a minute. An offline machine or a restarting depot therefore causes none. A proxy that forbids the depot is proof enough.
//   - Any response from a depot clears the suspicion and the warning.
//   - Without a suspicion, the watcher sends nothing. With one, an idle machine probes at most 220 times a month (R45).
//   - The warning names only ports, because the plane must not learn where the depot or the proxy is.
//
// The state is in memory, so a restarted agent warns again only after the next failure.
package depotwatch

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
)

const (
	warnAfterOutage = time.Minute
	warnAfterProbes = 2
	// The delay between probes is a quarter of the time since the first failure, within these limits.
	minProbeDelay = 20 * time.Second
	maxProbeDelay = 4 * time.Hour
	// pollInterval is how often the watcher checks whether a probe is due, while it has a suspicion.
	pollInterval = 5 * time.Second
)

// Watcher tracks whether the depot is reachable. After Init, it is safe for concurrent use.
type Watcher struct {
	// Probe sends one small request to a depot. It must have its own deadline.
	Probe func(context.Context, depot.Location) error
	// CheckInAcceptedSince reports whether the plane has accepted a check-in since that time.
	CheckInAcceptedSince func(time.Time) bool
	// OnWarningChange is called when the warning begins or ends.
	OnWarningChange func()

	outageBegan    chan struct{}
	mu             sync.Mutex
	latestDepotURL string  // the URL of the newest order's depot, or ""
	outage         *outage // nil without a suspicion
	warning        *wire.Blocker
}

// outage is a series of failures without a response in between.
type outage struct {
	depot             depot.Location
	beganAt, probedAt time.Time
	probeDelay        time.Duration // from probedAt until the next probe
	probeCount        int
}

// Init must be called before any other method.
func (w *Watcher) Init() { w.outageBegan = make(chan struct{}, 1) }

// Warning returns the current warning, or nil.
func (w *Watcher) Warning() *wire.Blocker {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.warning
}

// RecordResult records the result of a request to a depot.
func (w *Watcher) RecordResult(at depot.Location, err error) { w.record(at, err, nil) }

// SetDepotAndReprobe skips the current delay. Call it when new work needs the depot, because a user may just have fixed the
// network.
func (w *Watcher) SetDepotAndReprobe(at depot.Location) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.latestDepotURL = at.URL
	if w.outage != nil {
		w.outage.depot = at
		w.outage.probeDelay = 0
	}
}

// record takes a result. If it is that of a probe, "probed" is the outage for which the probe was sent.
func (w *Watcher) record(at depot.Location, err error, probed *outage) {
	w.mu.Lock()
	warned := w.warning != nil
	switch {
	case err == nil, depot.MadeProgress(err), errors.As(err, new(*depot.Refusal)):
		w.outage = nil
		w.warning = nil
	case probed != nil && probed != w.outage: // a transfer succeeded during the probe
	case probed != nil:
		probed.probeCount++
		probed.probedAt = time.Now()
		probed.probeDelay = min(max(time.Since(probed.beganAt)/4, minProbeDelay), maxProbeDelay)
		isLasting := probed.probeCount >= warnAfterProbes && time.Since(probed.beganAt) >= warnAfterOutage
		if depot.ProxyForbids(err) || isLasting {
			w.warning = warningFor(at, err)
		}
	case w.latestDepotURL != "" && at.URL != w.latestDepotURL: // an old upload to a depot that the team has left
	case errors.Is(err, depot.ErrUnreachable):
		w.beginOutage(at)
		if depot.ProxyForbids(err) {
			w.warning = warningFor(at, err)
		}
	}

	changed := warned != (w.warning != nil)
	w.mu.Unlock()

	if changed {
		w.OnWarningChange()
	}
}

// beginOutage begins an outage, unless there is one. The caller holds w.mu.
func (w *Watcher) beginOutage(at depot.Location) {
	if w.outage != nil {
		return
	}
	w.outage = &outage{depot: at, beganAt: time.Now(), probedAt: time.Now(), probeDelay: minProbeDelay}
	select {
	case w.outageBegan <- struct{}{}:
	default:
	}
}

// Run probes the depot during each outage, until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.outageBegan:
			w.probeDuringOutage(ctx)
		}
	}
}

func (w *Watcher) probeDuringOutage(ctx context.Context) {
	for backoff.Sleep(ctx, pollInterval) {
		w.mu.Lock()
		current := w.outage
		if current == nil {
			w.mu.Unlock()
			return
		}
		o := *current
		w.mu.Unlock()

		if time.Since(o.probedAt) < o.probeDelay || !w.CheckInAcceptedSince(o.probedAt) {
			continue
		}
		if err := w.Probe(ctx, o.depot); ctx.Err() == nil {
			w.record(o.depot, err, current)
		}
	}
}

const consequenceText = ", so output, file transfers and shells cannot get through"

// ProxyAuthWarning returns the warning for a proxy that wants another user or password.
func ProxyAuthWarning() *wire.Blocker {
	return &wire.Blocker{
		Code:     wire.CodeDepotBlocked,
		Severity: wire.SeverityWarn,
		Detail:   "the machine's proxy rejects its credentials" + consequenceText,
		Remedy:   "check-ins may stop soon too; put the proxy's URL with the new password in FILE, and run: fleet proxy set MACHINE --or-order --repair --proxy-file FILE",
	}
}

func warningFor(at depot.Location, err error) *wire.Blocker {
	if depot.ProxyRejectsCredentials(err) {
		return ProxyAuthWarning()
	}

	port := "443"
	if u, err := url.Parse(at.URL); err == nil {
		port = cmp.Or(u.Port(), port)
	}

	tried := port
	if at.AlsoTriesPlanePort() {
		tried += " or 443"
	}

	problem := "the machine checks in, but cannot reach the depot"
	remedy := "check that the depot is running, and allow port " + port + " in the machine's firewall or proxy"
	switch {
	case errors.Is(err, depot.ErrPinMismatch):
		remedy = "a different server responds in its place; exempt the depot from TLS inspection in the machine's network"
	case depot.ProxyForbids(err):
		problem = "the machine's proxy refuses to connect to the depot"
		remedy = "configure the proxy to allow the depot's host name and port " + port + " (in Squid: SSL_ports)"
	}

	if port != "443" {
		remedy += `, or see "Use only port 443" in docs/guides/plane.md`
	}

	return &wire.Blocker{Code: wire.CodeDepotBlocked, Severity: wire.SeverityWarn, Remedy: remedy,
		Detail: problem + " on port " + tried + consequenceText}
}
