package host

import (
	"context"
	"encoding/json"
	"errors"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/proxy"
	"fleet.example/fleet/core/proxy/proxyflag"
	"fleet.example/fleet/core/wire"
)

func runProxyShow(ctx context.Context, e *env, c *command.Call) error {
	return onAgentd(ctx, e, c, ProxySpec, nil, []string{"proxy", "show", "--json"}, proxyOutcome, nil)
}

func runProxySet(ctx context.Context, e *env, c *command.Call) error {
	choice, err := proxyflag.Read(c, true)
	if err != nil {
		return err
	}
	args, in := choice.Command()
	if c.Bool("force") {
		args = append(args, "--force")
	}
	return onAgentd(ctx, e, c, ProxySpec, in, append(args, "--json"), proxyOutcome, nil)
}

func proxyOutcome(out []byte) (fanout.Outcome, error) {
	var doc wire.Proxy
	if err := json.Unmarshal(out, &doc); err != nil || doc.Schema != wire.SchemaProxy {
		return fanout.Outcome{}, errors.New("the machine did not send its proxy setting")
	}
	return fanout.Outcome{Document: doc, Words: doc.Words()}, nil
}

// installProxy reads the proxy flags of fleet install.
func installProxy(c *command.Call) (proxy.Choice, error) {
	if c.String("hosts") == "-" && c.String("proxy-file") == "-" {
		return proxy.Choice{}, fault.Usagef("--hosts - and --proxy-file - cannot both read standard input")
	}
	return proxyflag.Read(c, false)
}
