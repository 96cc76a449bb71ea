// Package serveflag declares the command line that fleet depot serve and depotd serve share. It must not know how a
// depot works, so that fleet does not link the server.
package serveflag

import (
	"context"
	"strconv"

	"fleet.example/fleet/core/command"
)

// Options are the values of the flags.
type Options struct {
	DataDir, Listen, URL, SignersFile string
	MetricsListen                     string
	MaxGiB                            int64
}

// Args returns the arguments that give depotd the same options.
func (o *Options) Args() []string {
	args := []string{"serve", "--data=" + o.DataDir, "--listen=" + o.Listen, "--url=" + o.URL,
		"--signers=" + o.SignersFile, "--max-gib=" + strconv.FormatInt(o.MaxGiB, 10)}
	if o.MetricsListen != "" {
		args = append(args, "--metrics-listen="+o.MetricsListen)
	}
	return args
}

// Command returns the command "serve", which calls run().
func Command(run func(context.Context, *command.Call, *Options) error) *command.Command {
	opts := new(Options)
	return &command.Command{
		Name:    "serve",
		Summary: "run the built-in depot",
		Help: `The depot is the program depotd, which is in the package fleet-plane. It shares nothing with the
plane. At its first start, it creates its directory and its certificate. At each start, it prints
the command with which people choose it.

Only the keys in the file of signers can make room. The file has the format of authorized_keys,
and a change takes effect at once. A key without options can also send its team's list, as fleet
team sync does. The members can then make room, and former members cannot. The depot removes objects when they expire.

planed setup adds a line that begins with #invitation. The key that has used this invitation is a
signer until you remove the line, or until its team removes the key.`,
		Flags: command.Flags{
			command.String(&opts.DataDir, "data", "", "keep the key and the objects in `DIR`"),
			command.String(&opts.Listen, "listen", ":8444", "listen on `ADDR`"),
			command.String(&opts.URL, "url", "", "users and machines reach the depot at `URL`"),
			command.String(&opts.SignersFile, "signers", "", "let the SSH keys in `FILE` reserve storage"),
			command.Int(&opts.MaxGiB, "max-gib", 10, "store at most `N` GiB"),
			command.String(&opts.MetricsListen, "metrics-listen", "", "serve /metrics and /healthz on `ADDR`, without TLS or a login").
				Env("DEPOTD_METRICS_LISTEN"),
		},
		SkipsConfig: true,
		Run:         func(ctx context.Context, c *command.Call) error { return run(ctx, c, opts) },
	}
}
