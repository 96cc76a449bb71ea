package cli

import (
	"cmp"
	"context"
	"errors"
	"os"
	"strings"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/client/proxy/proxyflag"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

type proxySetOptions struct {
	proxy       proxyflag.Options
	skipTest    bool
	storeAsNext bool
}

func proxyCommand() *command.Command {
	set := new(proxySetOptions)
	return &command.Command{Name: "proxy", Summary: "manage the proxy through which this machine reaches the plane",
		Sub: []*command.Command{
			{Name: "show", Summary: "print the stored proxy, without its password", Flags: command.JSONFlags(false), Run: withDirs(showProxy)},
			{Name: "set", Summary: "test a proxy, save it, and start using it immediately",
				Flags: command.JSONFlags(false).With(set.proxy.Flags()...).
					With(proxyflag.ForceFlag(&set.skipTest), proxyflag.NextAsFallbackFlag(&set.storeAsNext)),
				Run: withDirs(set.run)},
			{Name: "detect", Summary: "save the proxy from this login's environment, unless a user chose another setting", Run: withDirs(detectAndStoreProxy)},
		}}
}

func showProxy(_ context.Context, c *command.Call, d agentpath.Dirs) error {
	return printProxy(c, d, nil)
}

// printProxy prints the stored setting. "changed" is nil unless the command has set it.
func printProxy(c *command.Call, d agentpath.Dirs, changed *bool) error {
	s, err := proxy.Load(d.Data)
	doc := proxyDoc(s, d)
	doc.Changed = changed

	next, nextErr := proxy.LoadFallback(d.Data)
	if next != nil {
		doc.NextURL = cmp.Or(next.URLWithoutCredentials(), proxy.Off)
	}

	if err == nil {
		err = nextErr
	}
	return c.PrintResult(doc, err, func() error {
		_, err := c.Stdout.Println(doc.Describe())
		return err
	})
}

func proxyDoc(s *proxy.Setting, d agentpath.Dirs) wire.ProxySetting {
	if s == nil {
		return wire.ProxySetting{Schema: wire.SchemaProxy}
	}
	p, _ := credential.Open(credential.Dir(d.Data)).PlaneAndGate()
	return wire.ProxySetting{Schema: wire.SchemaProxy, IsStored: true, URL: s.URLWithoutCredentials(), NoProxy: s.NoProxy,
		UsedForPlane: s.URLWithoutCredentials() != "" && (p == nil || s.IsUsedFor(p.URL))}
}

func (opts *proxySetOptions) run(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	choice, err := opts.proxy.ParseChoice(c, true)
	if err != nil {
		return err
	}
	if err := refuseIfDiskForgets(ctx, d); err != nil {
		return err
	}

	before := proxy.StoredDigest(d.Data)
	plan := planProxy(ctx, c, d, choice)
	plan.clearsStoredNext = c.Getenv(proxy.InstallingEnvVar) == ""
	if opts.storeAsNext {
		err = plan.storeAsNext(ctx)
	} else {
		err = plan.testAndStore(ctx, opts.skipTest)
	}
	if err != nil {
		return err
	}

	return printProxy(c, d, new(proxy.StoredDigest(d.Data) != before))
}

func detectAndStoreProxy(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	return planProxy(ctx, c, d, proxy.Choice{}).applyDuringInstall(ctx, func(format string, args ...any) { c.Stdout.Printf(format+"\n", args...) })
}

// proxyPlan is a planned change to the machine's proxy setting. The new setting is stored only after a test
// request has reached the plane with it. On a machine without SSH access, a wrong setting could not be fixed
// remotely.
type proxyPlan struct {
	dirs       agentpath.Dirs
	stored     *proxy.Setting // the setting on disk, or nil
	proposed   *proxy.Setting // the new setting, or nil if nothing changes
	isExplicit bool           // the new setting was given explicitly, not detected
	// clearsStoredNext drops the setting of --next. An install must not do that, because scripts repeat it.
	clearsStoredNext bool
}

func planProxy(ctx context.Context, c *command.Call, d agentpath.Dirs, choice proxy.Choice) proxyPlan {
	env := map[string]string{}
	for _, kv := range login.Capture(ctx, c.Getenv("HOME"), os.Environ()).Env {
		k, v, _ := strings.Cut(string(kv), "=")
		env[k] = v
	}
	stored, _ := proxy.Load(d.Data) // treat a damaged file as missing; the running agent reports the damage
	next := choice.SettingToStore(proxy.FromEnv(func(k string) string { return env[k] }), stored)
	return proxyPlan{dirs: d, stored: stored, proposed: next, isExplicit: !choice.URLOrKeyword.Empty()}
}

// effectiveSetting returns the proxy setting that will apply once the plan is carried out.
func (p proxyPlan) effectiveSetting() *proxy.Setting {
	return cmp.Or(p.proposed, p.stored, &proxy.Setting{})
}

// withProxyHint adds a hint about proxies if err reports that the plane is unreachable.
func (p proxyPlan) withProxyHint(err error) error {
	f := fault.Of(err)
	if f == nil || f.ExitStatus != fault.Unreachable || p.isExplicit {
		return err
	}
	if f.Hint != "" && p.effectiveSetting().URLWithoutCredentials() == "" {
		return err
	}
	return f.WithHint("%s", p.unreachableHint())
}

// unreachableHint suggests another route to an unreachable plane. It returns "" if the user chose the route.
func (p proxyPlan) unreachableHint() string {
	switch address := p.effectiveSetting().URLWithoutCredentials(); {
	case p.isExplicit:
		return ""
	case address != "":
		return "this machine uses the proxy " + address + "; to connect directly, add --proxy off"
	}
	return "if this machine needs a proxy, add --proxy URL"
}

// applyDuringInstall makes the change during an install, and reports the result with notef(). If a proxy was only detected in the
// login environment and cannot reach the plane, the install continues without it. Many proxies reach only the
// internet, and the plane may be on the internal network.
func (p proxyPlan) applyDuringInstall(ctx context.Context, notef func(string, ...any)) error {
	if p.proposed == nil {
		return nil
	}

	switch err := p.testAndStore(ctx, false); {
	case err == nil:
		notef("the machine %s", proxyDoc(p.proposed, p.dirs).Describe())
	case p.isExplicit || ctx.Err() != nil:
		return err
	default:
		notef("ignoring HTTPS_PROXY from the login environment: %s", err)
		if p.stored == nil {
			// The service may inherit the same unusable HTTPS_PROXY, so store an explicit "no proxy" setting.
			// If a direct connection fails too, the first check-in reports the error.
			proxyPlan{dirs: p.dirs, proposed: &proxy.Setting{}}.testAndStore(ctx, false)
		}
	}

	return nil
}

// testAndStore tests the new setting (unless `force` is set), writes it, and notifies the agent if it is running.
func (p proxyPlan) testAndStore(ctx context.Context, force bool) error {
	if err := p.proposed.Check(); err != nil {
		return err
	}

	if at, gate := credential.Open(credential.Dir(p.dirs.Data)).PlaneAndGate(); at != nil && !force {
		// The service does not inherit these variables from the login. Unset them, so that the test trusts the same
		// roots as the service.
		os.Unsetenv("SSL_CERT_FILE")
		os.Unsetenv("SSL_CERT_DIR")
		client, err := plane.New(*at, gate, *p.proposed)
		if err != nil {
			return err
		}
		defer client.Close()
		if err := client.CheckConnection(ctx); !reachedPlane(err) {
			return fault.New(fault.Unreachable, "plane_unreachable", "%w; the proxy setting is unchanged", err)
		}
	}

	if p.clearsStoredNext { // first, so that the agent cannot replace the new setting with the prepared one
		if err := proxy.ClearFallback(p.dirs.Data); err != nil {
			return err
		}
	}
	if err := p.proposed.Store(p.dirs.Data); err != nil {
		return err
	}

	newMintClient(p.dirs.Runtime).call(ctx, "POST", wire.PathReload, nil, nil) // if the agent is down, it reads the file when it starts
	return nil
}

// reachedPlane reports whether a request arrived at the plane. A refusal or a clock error proves that too.
func reachedPlane(err error) bool {
	_, isRefusal := errors.AsType[*plane.Refusal](err)
	_, isClockError := errors.AsType[*plane.ClockError](err)
	return err == nil || isRefusal || isClockError
}

// storeAsNext stores the new setting for package proxywatch. It cannot be tested, because it may not work yet.
func (p proxyPlan) storeAsNext(ctx context.Context) error {
	if err := p.proposed.Check(); err != nil {
		return err
	}
	if err := p.proposed.StoreFallback(p.dirs.Data); err != nil {
		return err
	}

	newMintClient(p.dirs.Runtime).call(ctx, "POST", wire.PathRefresh, nil, nil) // the current setting may be broken already
	return nil
}
