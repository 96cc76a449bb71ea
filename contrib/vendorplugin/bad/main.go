// Command bad is a plugin with deliberate faults, for tests of the catalog and of the
// conformance suites. The program's name selects the fault, as in fleet-probe-bad-hang and
// fleet-service-bad-litter.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	plugin "github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"

	"fleet.example/fleet/plugins/sdk"
)

func main() {
	if name, ok := strings.CutPrefix(filepath.Base(os.Args[0]), "fleet-service-"); ok {
		sdk.ServeService(sdk.Description{Name: name, Version: "6.6.6", Summary: "has a deliberate fault"}, service{fault: strings.TrimPrefix(name, "bad-")})
		return
	}

	name := strings.TrimPrefix(filepath.Base(os.Args[0]), "fleet-probe-")
	fault := strings.TrimPrefix(name, "bad-")
	describing := len(os.Args) > 1 && os.Args[1] == "describe"
	if rest, ok := strings.CutPrefix(fault, "describe-"); ok {
		if describing {
			fail(rest)
		}
	} else if !describing {
		fail(fault)
	}

	sdk.ServeProbe(sdk.Description{Name: name, Version: "6.6.6", Summary: "has a deliberate fault"}, probe{fault})
}

// fail causes the faults that happen before the plugin serves requests. For all other faults,
// it returns.
func fail(fault string) {
	switch fault {
	case "hang":
		forever()
	case "deaf": // does not respond and ignores SIGTERM
		signal.Ignore(syscall.SIGTERM)
		forever()
	case "crash":
		panic("licence server not found")
	case "exit":
		fmt.Fprintln(os.Stderr, "configuration missing")
		os.Exit(7)
	case "quiet":
		os.Exit(0)
	case "garbage":
		fmt.Println("Welcome to Acme!")
		forever()
	case "flood":
		for {
			if _, err := os.Stdout.WriteString(strings.Repeat("x", 4096)); err != nil {
				os.Exit(1)
			}
		}
	case "future": // uses an unknown protocol version
		plugin.Serve(&plugin.ServeConfig{
			HandshakeConfig:  sdk.Handshake,
			VersionedPlugins: map[int]plugin.PluginSet{99: {"probe": nothing{}}},
			GRPCServer:       plugin.DefaultGRPCServer,
		})
		os.Exit(0)
	case "socket": // names a socket that does not exist
		fmt.Println("1|1|unix|/nonexistent/socket|grpc")
		forever()
	case "eat":
		go func() { _, _ = io.Copy(io.Discard, os.Stdin) }()
	case "children": // its child processes keep its pipes open
		for range 2 {
			c := exec.Command("sleep", "600")
			c.Stdout, c.Stderr = os.Stdout, os.Stderr
			_ = c.Start()
		}
	}
}

func forever() {
	for {
		time.Sleep(time.Hour)
	}
}

type nothing struct{ plugin.NetRPCUnsupportedPlugin }

func (nothing) GRPCServer(*plugin.GRPCBroker, *grpc.Server) error { return nil }

func (nothing) GRPCClient(context.Context, *plugin.GRPCBroker, *grpc.ClientConn) (any, error) {
	return nil, sdk.ErrUnsupported
}

// probe causes the faults that happen during a call.
type probe struct{ fault string }

func (probe) Codes() []string { return []string{"bad.thing"} }

func (p probe) Probe(ctx context.Context, h sdk.Host) ([]sdk.Finding, error) {
	switch p.fault {
	case "call-hang":
		forever()
	case "call-crash":
		panic("nil licence")
	case "call-kill":
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		forever()
	case "call-exit":
		log.Print("licence expired")
		sdk.Logger().Debug("leaving")
		fmt.Fprintln(os.Stderr, "[ERROR] password")
		os.Exit(1)
	case "call-chatty":
		fmt.Fprint(os.Stderr, "\x1b[2Jpassword\n", strings.Repeat("chatter\n", 10_000))
	case "call-unlisted":
		return []sdk.Finding{{Code: "bad.other", Detail: "x", Remedy: "y"}}, nil
	case "call-escape":
		return []sdk.Finding{{Code: "bad.thing", Severity: sdk.SeverityBlock, Detail: "\x1b[2Jx\xff\nmore", Remedy: "y"}}, nil
	case "call-undescribed":
		_, err := h.Run(ctx, sdk.Command{Argv: []string{"id"}})
		return nil, err
	}

	return []sdk.Finding{{Code: "bad.thing", Severity: sdk.SeverityWarn, Detail: "something", Remedy: "nothing"}}, nil
}
