//go:build linux

// Package labcmd is the command line of the lab, with the commands up, down, exec and ls.
// Users and scripts use it to keep hosts running. Go tests use package lab directly.
package labcmd

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// label marks the labs that `lab up` started. `lab down` without a number stops only these.
const label = "lab up"

const usage = `usage: lab up [-n HOSTS] [--account NAME]... [--key PUBFILE] [--debian13] [--detach]
       lab down [LAB]
       lab exec [--account NAME] HOST -- COMMAND [ARG...]
       lab ls
`

// Main runs one command and returns its exit code: 0 for success, 1 for a failure, 2 for
// wrong arguments. exec returns the exit code of its command.
func Main(args []string, stdout, stderr io.Writer) int {
	// A detached lab can still write output when the reader of the output has exited. Such a
	// write must not end the lab.
	signal.Ignore(syscall.SIGPIPE)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()

	if len(args) == 0 {
		fmt.Fprint(stderr, usage)
		return 2
	}

	commands := map[string]func(context.Context, []string, io.Writer, io.Writer) error{
		"up": up, "down": down, "exec": execute, "ls": list, "check": check,
	}
	command, ok := commands[args[0]]
	if !ok {
		fmt.Fprint(stderr, usage)
		return 2
	}

	err := command(ctx, args[1:], stdout, stderr)
	var exit *exec.ExitError
	switch {
	case err == nil:
		return 0
	case errors.Is(err, flag.ErrHelp):
		return 0
	case errors.Is(err, errUsage):
		fmt.Fprintf(stderr, "lab: %v\n%s", err, usage)
		return 2
	case errors.As(err, &exit) && args[0] == "exec" && exit.ExitCode() > 0:
		return exit.ExitCode()
	}

	fmt.Fprintln(stderr, "lab:", err)
	return 1
}

var errUsage = errors.New("wrong arguments")

func newFlags(name string, stderr io.Writer) *flag.FlagSet {
	flags := flag.NewFlagSet("lab "+name, flag.ContinueOnError)
	flags.SetOutput(stderr)
	return flags
}

// parse parses the flags. If it fails, Main prints the usage.
func parse(flags *flag.FlagSet, args []string) error {
	if err := flags.Parse(args); err != nil && !errors.Is(err, flag.ErrHelp) {
		return fmt.Errorf("%w: %v", errUsage, err)
	} else {
		return err
	}
}

type logTo struct{ w io.Writer }

func (l logTo) Logf(format string, args ...any) { fmt.Fprintf(l.w, format+"\n", args...) }

func up(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	flags := newFlags("up", stderr)
	n := flags.Int("n", 1, "number of hosts, which are named h1, h2, …")
	var accounts []lab.Account
	flags.Func("account", "create this `account` on each host; can be repeated (default user)", func(name string) error {
		accounts = append(accounts, lab.Account{Name: name})
		return nil
	})

	key := flags.String("key", "", "file with a public key that can log in to all accounts, like the lab's own key")
	debian13 := flags.Bool("debian13", false, "boot a minimal Debian 13 instead of this machine's system")
	detach := flags.Bool("detach", false, "keep the lab running in the background, and return when its hosts are up")
	if err := parse(flags, args); err != nil {
		return err
	}
	if flags.NArg() > 0 || *n < 1 {
		return errUsage
	}

	if err := lab.Available(); err != nil {
		return fmt.Errorf("the lab cannot run: %w", err)
	}

	var keys []string
	if *key != "" {
		data, err := os.ReadFile(*key)
		if err != nil {
			return fmt.Errorf("cannot read key: %w", err)
		}
		keys = append(keys, string(data))
	}

	if *detach {
		again := []string{"up", "-n", strconv.Itoa(*n), "--key", *key, "--debian13=" + strconv.FormatBool(*debian13)}
		for _, a := range accounts {
			again = append(again, "--account", a.Name)
		}
		return detached(ctx, again, stdout, stderr)
	}

	return foreground(ctx, *n, lab.HostSpec{Accounts: accounts, AuthorizedKeys: keys, Debian13: *debian13}, stdout, stderr)
}

// foreground starts a lab and keeps it running until a signal arrives.
func foreground(ctx context.Context, n int, spec lab.HostSpec, stdout, stderr io.Writer) (err error) {
	start, cancel := context.WithTimeout(ctx, time.Minute+time.Duration(n)*30*time.Second)
	defer cancel()

	l, err := lab.New(start, logTo{stderr}, lab.Options{Label: label})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()

	for i := range n {
		spec.Name = "h" + strconv.Itoa(i+1)
		if _, err := l.Host(start, spec); err != nil {
			return err
		}
	}

	if err := printJSON(stdout, l.Record()); err != nil {
		return err
	}

	<-ctx.Done()
	return nil
}

// detached runs the same command in a background process. It returns when that process has
// printed the record of its lab.
func detached(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("cannot start the lab in the background: %w", err)
	}

	said, err := os.CreateTemp("", "lab-up")
	if err != nil {
		return fmt.Errorf("cannot start the lab in the background: %w", err)
	}
	defer said.Close()
	defer os.Remove(said.Name())

	cmd := exec.Command(self, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Dir = "/"
	cmd.Stderr = said

	out, err := cmd.StdoutPipe()
	if err != nil {
		return fmt.Errorf("cannot start the lab in the background: %w", err)
	}

	if err := cmd.Start(); err != nil {
		return fmt.Errorf("cannot start the lab in the background: %w", err)
	}

	stopped := context.AfterFunc(ctx, func() { _ = cmd.Process.Signal(syscall.SIGTERM) })
	defer stopped()

	var record lab.Record
	if err := json.NewDecoder(out).Decode(&record); err != nil {
		waitErr := cmd.Wait()
		text, _ := os.ReadFile(said.Name())
		return fmt.Errorf("cannot bring lab up: %w\n%s", errors.Join(err, waitErr), text)
	}

	return printJSON(stdout, record)
}

// down asks the owners of labs to stop them, and waits until they are gone.
func down(ctx context.Context, args []string, _, stderr io.Writer) error {
	flags := newFlags("down", stderr)
	if err := parse(flags, args); err != nil {
		return err
	}

	only := -1
	if flags.NArg() > 0 {
		id, err := strconv.Atoi(flags.Arg(0))
		if err != nil || flags.NArg() > 1 {
			return errUsage
		}
		only = id
	}

	labs, err := lab.List()
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	found := only < 0
	for _, r := range labs {
		if r.ID != only && (only >= 0 || r.Label != label) {
			continue
		}
		found = true
		if err := lab.Down(ctx, r); err != nil {
			return err
		}
	}

	if !found {
		return fmt.Errorf("no lab %d", only)
	}

	return nil
}

func execute(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	flags := newFlags("exec", stderr)
	account := flags.String("account", "", "the account that runs the command (default: the first account of the host)")
	if err := parse(flags, args); err != nil {
		return err
	}

	argv := flags.Args()
	if len(argv) < 2 {
		return errUsage
	}

	name, argv := argv[0], argv[1:]
	if argv[0] == "--" {
		argv = argv[1:]
	}
	if len(argv) == 0 {
		return errUsage
	}

	host, err := findHost(name)
	if err != nil {
		return err
	}
	if *account == "" {
		*account = host.Account
	}

	cmd, err := lab.Command(ctx, host, *account, argv...)
	if err != nil {
		return err
	}

	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, stdout, stderr
	return cmd.Run()
}

// findHost finds a host by its address or by its name. A name matches only in labs that `lab up` started.
func findHost(name string) (lab.HostInfo, error) {
	labs, err := lab.List()
	if err != nil {
		return lab.HostInfo{}, err
	}

	var found []lab.HostInfo
	for _, r := range labs {
		for _, h := range r.Hosts {
			if r.Alive() && (h.Addr == name || h.Name == name && r.Label == label) {
				found = append(found, h)
			}
		}
	}

	switch len(found) {
	case 0:
		return lab.HostInfo{}, fmt.Errorf("no host %s", name)
	case 1:
		return found[0], nil
	}

	return lab.HostInfo{}, fmt.Errorf("%d hosts are called %s: use the address of the host instead", len(found), name)
}

func list(_ context.Context, args []string, stdout, _ io.Writer) error {
	if len(args) > 0 {
		return errUsage
	}
	labs, err := lab.List()
	if err != nil {
		return err
	}
	if labs == nil {
		labs = []lab.Record{}
	}
	return printJSON(stdout, labs)
}

func printJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// check returns an error with the reasons if a lab cannot run here.
func check(context.Context, []string, io.Writer, io.Writer) error { return lab.Available() }
