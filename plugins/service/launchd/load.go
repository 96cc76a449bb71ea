package launchd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// Exit codes of launchctl. They are macOS errno values.
const (
	exitNotLoaded  = 3  // ESRCH
	exitIO         = 5  // EIO: bootstrap returns it for a few seconds after a bootout, but also for permanent failures
	exitInProgress = 36 // EINPROGRESS
	exitAlready    = 37 // EALREADY: another operation is in progress, possibly the removal of the job
)

// retryUntilStopTimeout retries try() for as long as it returns again=true. Retries are needed because launchd unloads jobs
// asynchronously. Shortly after the job's stop timeout, it gives up and returns the last error.
func retryUntilStopTimeout(ctx context.Context, s sdk.Spec, try func() (again bool, err error)) error {
	deadline := time.Now().Add(s.StopTimeout + 10*time.Second)
	for wait := 50 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		again, err := try()
		if !again || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		case <-time.After(wait):
		}
	}
}

// bootout unloads the job from every launchd domain and waits until it is gone. After a desktop login, the job
// can be loaded in both the "gui" and the "user" domain.
func bootout(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return retryUntilStopTimeout(ctx, s, func() (bool, error) {
		_, d, _, err := findLoadedJob(ctx, h, s)
		if err != nil || d == "" {
			return false, err
		}

		r, err := launchctl(ctx, h, s, "bootout", d+"/"+Label(s))
		if err != nil {
			return false, err
		}

		switch r.Exit {
		case 0, exitNotLoaded, exitInProgress, exitAlready:
			return true, fmt.Errorf("launchd did not unload %s/%s", d, Label(s))
		}

		return r.Exit == exitIO, launchctlError("bootout", r)
	})
}

// bootstrap loads the job into the first domain that accepts it.
func bootstrap(ctx context.Context, h sdk.Host, f sdk.Facts, s sdk.Spec) error {
	return retryUntilStopTimeout(ctx, s, func() (again bool, last error) {
		for _, d := range candidateDomains(f, s) {
			r, err := launchctl(ctx, h, s, "enable", d+"/"+Label(s))
			if err == nil {
				r, err = launchctl(ctx, h, s, "bootstrap", d, plistPath(f.Home, s))
			}
			if err != nil || r.Exit == 0 {
				return false, err
			}

			if _, at, _, err := findLoadedJob(ctx, h, s); err != nil || at != "" {
				return false, err
			}

			if last = launchctlError("bootstrap "+d, r); r.Exit == exitInProgress || r.Exit == exitAlready {
				// launchd is still busy with the job. Retry later, because trying the next domain now could load the
				// job twice.
				return true, last
			}
			again = again || r.Exit == exitIO
		}

		return again, last
	})
}

// kickScript starts the job in the domain where it runs, or else where it is loaded. If the job is not loaded, the
// script loads it.
const kickScript = `label=$1 plist=$2 domains=$3; shift 3
for d in $domains; do case $(launchctl print "$d/$label" 2>/dev/null) in *"state = running"*) exec launchctl kickstart "$@" "$d/$label";; esac; done
for d in $domains; do launchctl print "$d/$label" >/dev/null 2>&1 && exec launchctl kickstart "$@" "$d/$label"; done
for d in $domains; do launchctl bootstrap "$d" "$plist" && exit; done`

// kickstartArgv returns the command with which the account starts the job on the machine.
func kickstartArgv(f sdk.Facts, s sdk.Spec, flags ...string) []string {
	return append([]string{"/bin/sh", "-c", kickScript, "sh", Label(s), plistPath(f.Home, s), strings.Join(candidateDomains(f, s), " ")}, flags...)
}
