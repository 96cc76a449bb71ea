// Package proxywatch notices that a machine's proxy setting has stopped working, and switches to a prepared one.
//
// # Invariants
//
//   - The watcher tries the next setting only after a new connection has shown that the current proxy is unreachable or
//     rejects its credentials. On a machine without a proxy, any failure to reach the plane counts.
//   - It adopts the next setting only after reaching the plane with it.
//   - It sends nothing until it is told of a failure, and then backs off. It never touches the check-ins' connection,
//     which may be the last one that the proxy accepted.
package proxywatch

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/client/proxy"
)

// The delay between tests doubles within these limits. A proxy may lock an account after too many failed logins.
const (
	minTestDelay = 15 * time.Second
	maxTestDelay = 30 * time.Minute
)

// Watcher tests the proxy settings. After Init, it is safe for concurrent use, and only Run blocks.
type Watcher struct {
	DataDir string // the agent's data directory
	// CurrentSetting returns the setting in use, and whether it sends the plane's requests through a proxy.
	CurrentSetting func() (_ proxy.Setting, usesProxy bool)
	// ReachPlane opens a new connection to the plane. It must have its own deadline.
	ReachPlane func(context.Context, proxy.Setting) error
	// OnRejectionChange is called when the result of AreCredentialsRejected changes, and OnNextAdopted when the next
	// setting has become the stored one.
	OnRejectionChange, OnNextAdopted func()
	Log                              hclog.Logger

	failureReported, retestRequested    chan struct{}
	proxySuspected, credentialsRejected atomic.Bool
}

// Init must be called before any other method.
func (w *Watcher) Init() {
	w.failureReported = make(chan struct{}, 1)
	w.retestRequested = make(chan struct{}, 1)
}

// AreCredentialsRejected reports whether the proxy rejected its credentials in the last test.
func (w *Watcher) AreCredentialsRejected() bool { return w.credentialsRejected.Load() }

// RequestFailoverTest reports a failure that the user hears about anyway. It leads to a test only if there is a next setting.
func (w *Watcher) RequestFailoverTest() { trySignal(w.failureReported) }

// ReportSuspectProxy is like RequestFailoverTest, but also leads to a test without a next setting.
func (w *Watcher) ReportSuspectProxy() {
	w.proxySuspected.Store(true)
	trySignal(w.failureReported)
}

// RetestNow is like RequestFailoverTest, and skips the current delay. Call it when either setting may have changed.
func (w *Watcher) RetestNow() { trySignal(w.retestRequested) }

func trySignal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Run tests the settings until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.failureReported:
		case <-w.retestRequested:
		}

		for delay, again := minTestDelay, true; again; delay = min(2*delay, maxTestDelay) {
			if again = w.testAndFailOver(ctx); !again {
				delay = minTestDelay // a failure that is not the proxy's fault must not cause a stream of tests
			}

			select {
			case <-ctx.Done():
				return
			case <-time.After(delay):
			case <-w.retestRequested:
				again = true
			}
		}
	}
}

// testAndFailOver reports whether another test is needed.
func (w *Watcher) testAndFailOver(ctx context.Context) (again bool) {
	next, err := proxy.LoadFallback(w.DataDir)
	if err != nil {
		w.Log.Warn("the next proxy setting is ignored", "error", err)
	}

	current, usesProxy := w.CurrentSetting()
	isSuspect := w.proxySuspected.Swap(false) && usesProxy
	if next == nil && !isSuspect && !w.AreCredentialsRejected() {
		return false
	}

	err = w.ReachPlane(ctx, current)
	failsDirectly := err != nil && !usesProxy
	isBroken := proxy.IsDownOrRejectsLogin(err) || failsDirectly
	if isBroken && next != nil && w.adoptNextIfReachable(ctx, *next) {
		err = nil
		isBroken = false
	}

	mayStillReject := w.AreCredentialsRejected() && proxy.IsDownOrRejectsLogin(err) // a timeout proves nothing
	rejected := proxy.RejectsCredentials(err) || mayStillReject
	if w.credentialsRejected.Swap(rejected) != rejected {
		w.OnRejectionChange()
	}

	awaitsFailover := isBroken && next != nil
	return rejected || awaitsFailover
}

func (w *Watcher) adoptNextIfReachable(ctx context.Context, next proxy.Setting) bool {
	err := w.ReachPlane(ctx, next)
	if err == nil {
		err = next.PromoteFallback(w.DataDir)
	}
	if err != nil {
		w.Log.Warn("cannot switch to the next proxy setting", "error", err)
		return false
	}

	w.Log.Info("switched to the next proxy setting")
	w.OnNextAdopted()
	return true
}
