// Command loopback runs an SSH server on 127.0.0.1 as the current user until its standard
// input ends. It prints one line: the user, the port, the path of a private key that can
// log in, and the server's host key.
//
// With a directory as its argument, logins keep their data there and find the programs in its bin/ first.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"fleet.example/fleet/contrib/test/lab/loopback"
)

func main() {
	if err := run(os.Args[1:], os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "loopback:", err)
		os.Exit(1)
	}
}

func run(args []string, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	var opts loopback.Options
	if len(args) > 0 {
		opts.SSHDConfig = fmt.Sprintf(
			`SetEnv "HOME=%[1]s" "XDG_DATA_HOME=%[1]s/.local/share" "XDG_CONFIG_HOME=%[1]s/.config" "PATH=%[1]s/bin:/usr/bin:/bin:/usr/sbin:/sbin"`, args[0])
	}

	s, err := loopback.Start(ctx, opts)
	if err != nil {
		return err
	}
	defer s.Close()

	fmt.Fprintln(out, s.User(), s.Port(), s.KeyPath(), s.HostKey())
	io.Copy(io.Discard, in)
	return nil
}
