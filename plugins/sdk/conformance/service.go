package conformance

import (
	"context"
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"

	"fleet.example/fleet/plugins/sdk"
)

// ServiceEnv is the test environment for the Service function.
type ServiceEnv struct {
	Description sdk.Description
	Host        sdk.Host
	// Facts and Spec are the arguments for Render. The program in Spec must exit with 0 on SIGTERM.
	// If Live is set, the program must exist and must be able to run on the machine.
	Facts sdk.Facts
	Spec  sdk.Spec
	// Live allows the checks to register, start, stop and remove the service. The Write and Remove functions
	// install and delete the rendered files, as fleet would. SetLatch creates and removes the latch.
	Live     bool
	Write    func([]sdk.File) error
	Remove   func([]sdk.File) error
	SetLatch func(on bool) error
}

// awkwardDirNames lists directory names with special characters.
var awkwardDirNames = []string{
	"with space", "quote'single", `quote"double`, `back\slash`, "dollar$HOME", "percent%h%%", "semi;colon",
	"amp&<tag>", "ünïcødé-日本", "glob*?[x]", "equals=sign", "tilde~", "brace{a,b}", "hash#mark", "paren(s)", "!bang", "`tick`",
}

// Service runs the conformance checks for a service manager, and returns their results.
//
// The rule for paths: Render must reject a path or argument that contains a control character or invalid UTF-8, even
// if it could quote it. Spec.Check does that. For any other character, such as a space or a quote, Render may either
// quote it correctly or return an error.
func Service(ctx context.Context, m sdk.ServiceManager, env ServiceEnv) []Check {
	s := &suite{ctx: ctx}
	var found sdk.Detection
	s.runCheck("only commands in the description run before the host key is confirmed", func(ctx context.Context) error {
		h := &auditingHost{Host: env.Host, pluginDesc: env.Description, phase: sdk.PhaseUnconfirmed}
		d, err := m.Detect(ctx, h)
		if len(h.deniedCommands) > 0 {
			return fmt.Errorf("the plugin ran %s, which its description does not list", strings.Join(h.deniedCommands, ", "))
		}
		found = d
		return err
	})

	if env.Spec.Details == nil {
		env.Spec.Details = found.Details
	}

	s.runCheck("detect returns a score and a reason", func(context.Context) error {
		switch {
		case found.Score < 0 || found.Score > 100:
			return fmt.Errorf("the score is %d, not between 0 and 100", found.Score)
		case found.Reason == "":
			return errors.New("the score has no reason")
		case found.Score > 0 && len(found.Scopes) == 0:
			return errors.New("the score is positive, but no scope is supported")
		}
		return nil
	})

	s.runCheck("render gives the same files for the same input", func(ctx context.Context) error {
		a, err := m.Render(ctx, env.Facts, env.Spec)
		if err != nil {
			return err
		}

		b, err := m.Render(ctx, env.Facts, env.Spec)
		if err != nil {
			return err
		}
		if !reflect.DeepEqual(a, b) {
			return errors.New("two calls of Render returned different files for the same facts and spec")
		}

		return checkRendered(a, env.Spec)
	})

	s.runCheck("render handles directories with special characters", func(ctx context.Context) error {
		var problems []string
		for _, a := range awkwardDirNames {
			spec := specInDir(env.Spec, path.Join("/srv", a))
			r, err := m.Render(ctx, env.Facts, spec)
			if err != nil {
				continue
			}
			if err := checkRendered(r, spec); err != nil {
				problems = append(problems, fmt.Sprintf("%q: %v", a, err))
			}
		}

		return joinProblems(problems)
	})

	s.runCheck("render refuses names and paths that would add lines to a service file", func(ctx context.Context) error {
		var problems []string
		for _, name := range []string{"", "../x", "a/b", "a b", "a\nb"} {
			spec := env.Spec
			spec.Name = name
			if _, err := m.Render(ctx, env.Facts, spec); err == nil {
				problems = append(problems, fmt.Sprintf("the name %q was accepted in Spec.Name", name))
			}
		}

		for _, a := range []string{"line\nExecStartPre=/bin/injected", "cr\rinjected", "nul\x00injected", "not\xffutf8"} {
			spec := specInDir(env.Spec, path.Join("/srv", a))
			if _, err := m.Render(ctx, env.Facts, spec); err == nil {
				problems = append(problems, fmt.Sprintf("the path %q was accepted in %s", a, unvalidatedSpecFields(ctx, m, env, a)))
			}
		}

		if problems != nil {
			return fmt.Errorf("call Spec.Check in Render: %w", joinProblems(problems))
		}

		return nil
	})

	s.runCheck("an unreachable machine has an unknown status", func(ctx context.Context) error {
		st, err := m.Status(ctx, unreachableHost{env.Facts}, env.Spec)
		if err == nil && st.State != sdk.StateUnknown {
			return fmt.Errorf("the Status method returned state %q for an unreachable machine", st.State)
		}
		return nil
	})

	s.runCheck("calls return soon after their context ends", func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		return expectPromptReturn("its context had ended", func() { _, _ = m.Status(ctx, env.Host, env.Spec) })
	})

	checkStartAndArgv(s, m, env)
	if !env.Live {
		s.runCheck("a test service", func(context.Context) error { return skipError("the test may not change anything here") })
		return s.results
	}

	s.runCheck("the service manager supports this machine", func(context.Context) error {
		if found.Score == 0 || !slices.Contains(found.Scopes, env.Spec.Scope) {
			return fmt.Errorf("the service manager does not support scope %s on this machine: %s", env.Spec.Scope, found.Reason)
		}
		return nil
	})

	checkLifecycle(s, m, env, found)
	return s.results
}

// joinProblems returns one error for all problems, or nil if there are none.
func joinProblems(problems []string) error {
	if len(problems) == 0 {
		return nil
	}
	return errors.New(strings.Join(problems, "; "))
}

// specInDir returns a copy of the spec for an installation in another directory.
func specInDir(s sdk.Spec, dir string) sdk.Spec {
	s.DataDir, s.Latch, s.LogFile = dir, path.Join(dir, "latch"), path.Join(dir, "log")
	s.Argv = append([]string{path.Join(dir, "agentd")}, s.Argv[1:]...)
	s.Argv = append(s.Argv, "--data", dir)
	return s
}

// unvalidatedSpecFields names the fields of the spec from which Render copies a bad text into its files. If there is none, it
// names all fields in which specInDir() puts the text.
func unvalidatedSpecFields(ctx context.Context, m sdk.ServiceManager, env ServiceEnv, text string) string {
	bad := specInDir(env.Spec, path.Join("/srv", text))
	var all, copied []string
	for _, field := range []struct {
		name  string
		spoil func(*sdk.Spec)
	}{
		{"Spec.Argv", func(s *sdk.Spec) { s.Argv = bad.Argv }},
		{"Spec.DataDir", func(s *sdk.Spec) { s.DataDir = bad.DataDir }},
		{"Spec.LogFile", func(s *sdk.Spec) { s.LogFile = bad.LogFile }},
		{"Spec.Latch", func(s *sdk.Spec) { s.Latch = bad.Latch }},
	} {
		all = append(all, field.name)
		spec := env.Spec
		field.spoil(&spec)
		r, err := m.Render(ctx, env.Facts, spec)
		if err == nil && slices.ContainsFunc(r.Files, func(f sdk.File) bool { return strings.Contains(f.Path+string(f.Content), text) }) {
			copied = append(copied, field.name)
		}
	}

	if len(copied) == 0 {
		copied = all
	}

	return strings.Join(copied, ", ")
}

func checkRendered(r sdk.Rendered, spec sdk.Spec) error {
	if r.Unit == "" || len(r.Files) == 0 {
		return errors.New("the unit name or the files are missing")
	}

	for _, f := range r.Files {
		switch {
		case !path.IsAbs(f.Path) || path.Clean(f.Path) != f.Path:
			return fmt.Errorf("path %q is not absolute and clean", f.Path)
		case f.Mode.Perm()&0o022 != 0 || f.Mode.Perm()&0o400 == 0:
			return fmt.Errorf("%s has mode %04o; its owner must be able to read it, and nobody else may be able to write to it", f.Path, f.Mode.Perm())
		case f.Owner != "root" && f.Owner != spec.User:
			return fmt.Errorf("the owner of %s is %q, not root or the account of the service", f.Path, f.Owner)
		case len(f.Content) == 0:
			return fmt.Errorf("%s is empty", f.Path)
		}
	}

	return nil
}
