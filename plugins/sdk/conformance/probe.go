package conformance

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// Prober is a probe, either in this process or in a plugin process.
type Prober interface {
	Codes(ctx context.Context) ([]string, error)
	Probe(ctx context.Context, h sdk.Host) ([]sdk.Finding, error)
}

// Local returns a Prober for a probe in this process.
func Local(p sdk.Probe) Prober { return localProber{p} }

type localProber struct{ probe sdk.Probe }

func (l localProber) Codes(context.Context) ([]string, error) { return l.probe.Codes(), nil }

func (l localProber) Probe(ctx context.Context, h sdk.Host) ([]sdk.Finding, error) {
	return l.probe.Probe(ctx, h)
}

// ProbeEnv is the test environment for the Probe function.
type ProbeEnv struct {
	Description sdk.Description
	Host        sdk.Host // the machine that the probe examines; the checks change nothing on it
}

var codePattern = regexp.MustCompile(`^([a-z0-9][a-z0-9-]*\.)?[a-z][a-z0-9]*(_[a-z0-9]+)*$`)

// Probe runs the conformance checks for a probe, and returns their results.
func Probe(ctx context.Context, p Prober, env ProbeEnv) []Check {
	s := &suite{ctx: ctx}
	var codes []string
	s.runCheck("codes are valid and unique", func(ctx context.Context) (err error) {
		if codes, err = p.Codes(ctx); err != nil {
			return err
		}
		if len(codes) == 0 {
			return errors.New("Codes returns no codes")
		}

		for i, c := range codes {
			if !codePattern.MatchString(c) || len(c) > 63 {
				return fmt.Errorf("code %q must be lower-case words joined by underscores", c)
			}
			if slices.Contains(codes[:i], c) {
				return fmt.Errorf("code %q is listed twice", c)
			}
		}

		return nil
	})

	h := &auditingHost{Host: env.Host, pluginDesc: env.Description, phase: sdk.PhaseUnconfirmed}
	s.runCheck("only commands in the description run before the host key is confirmed", func(ctx context.Context) error {
		_, err := p.Probe(ctx, h)
		if len(h.deniedCommands) > 0 {
			return fmt.Errorf("the plugin ran %s, which its description does not list", strings.Join(h.deniedCommands, ", "))
		}
		return err
	})

	resident := &auditingHost{Host: env.Host, pluginDesc: env.Description, phase: sdk.PhaseResident}
	s.runCheck("findings have a known code, a detail and a remedy", func(ctx context.Context) error {
		found, err := p.Probe(ctx, resident)
		if err != nil {
			return err
		}

		for i, f := range found {
			switch {
			case !slices.Contains(codes, f.Code):
				return fmt.Errorf("Codes does not list the code of finding %q", f.Code)
			case slices.ContainsFunc(found[:i], func(o sdk.Finding) bool { return o.Code == f.Code }):
				return fmt.Errorf("finding %q is reported twice", f.Code)
			case f.Severity != sdk.SeverityBlock && f.Severity != sdk.SeverityWarn:
				return fmt.Errorf("finding %q has severity %q", f.Code, f.Severity)
			case strings.TrimSpace(f.Detail) == "" || strings.TrimSpace(f.Remedy) == "":
				return fmt.Errorf("finding %q has no detail or no remedy", f.Code)
			case strings.ContainsAny(f.Detail+f.Remedy, "\n\r"):
				return fmt.Errorf("the detail or remedy of finding %q has more than one line", f.Code)
			}
		}

		return nil
	})

	s.runCheck("an unreachable machine causes an error", func(ctx context.Context) error { // R15
		if resident.callCount == 0 {
			return skipError("the probe does not access the machine")
		}
		facts, err := resident.Facts(ctx)
		if err != nil {
			return err
		}
		if found, err := p.Probe(ctx, unreachableHost{facts}); err == nil {
			return fmt.Errorf("the probe reported %d findings for an unreachable machine instead of an error", len(found))
		}
		return nil
	})

	s.runCheck("calls return soon after their context ends", func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		return expectPromptReturn("its context had ended", func() { _, _ = p.Probe(ctx, env.Host) })
	})
	return s.results
}

// expectPromptReturn returns an error if f runs longer than five seconds. The event argument describes what should have made f
// return, and appears in the error.
func expectPromptReturn(event string, f func()) error {
	done := make(chan struct{})
	go func() { // this goroutine never ends if f() does not return
		defer close(done)
		f()
	}()

	t := time.NewTimer(5 * time.Second)
	defer t.Stop()

	select {
	case <-done:
		return nil
	case <-t.C:
		return fmt.Errorf("the call was still running 5 s after %s", event)
	}
}
