package host

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/proxy/proxyflag"
)

// ProxySpec tells package fanout how the commands of fleet proxy select machines.
var ProxySpec = fanout.Spec{Does: "read or change its proxy", Several: true, Linked: true}

func proxyCommand() *command.Command {
	return &command.Command{Name: "proxy", Summary: "manage the proxy through which machines reach the plane",
		Help: `The plane does not know the address of a proxy, so these commands connect over SSH.
On this computer, fleet uses HTTPS_PROXY and NO_PROXY.`,
		Sub: []*command.Command{
			{Name: "show", Args: "MACHINE…|SELECTOR", Summary: "print the stored proxy of machines, without its password", Max: -1,
				Flags: append(command.JSONFlags(true), ProxySpec.Flags()...)},
			{Name: "set", Args: "MACHINE…|SELECTOR --proxy URL", Summary: "change the proxy of machines", Max: -1,
				Help: `Each machine first tests the new setting, and keeps its old one if the plane does not
answer. The agent uses the new setting at once. Sessions continue.`,
				Flags: append(append(proxyflag.With(command.JSONFlags(true)), proxyflag.Force()), ProxySpec.Flags()...)},
		}}
}
