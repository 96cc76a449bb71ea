package sudo

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

type fakePerson struct {
	agrees             bool
	questions, prompts int
}

func (p *fakePerson) Confirm(context.Context, string) (bool, error) {
	p.questions++
	return p.agrees, nil
}

func (p *fakePerson) Password(context.Context, string) ([]byte, error) {
	p.prompts++
	return []byte("secret"), nil
}

func TestWhichHostsGetPassword(t *testing.T) {
	confirmed := []Host{{"mo@a:22", "A"}, {"mo@b:22", "B"}, {"mo@c:22", "C"}}
	fresh := []Host{{"mo@d:22", "D"}, {"mo@e:22", "E"}}
	for name, c := range map[string]struct {
		hosts                    []Host
		agrees, quiet, wrong     bool
		questions, prompts, sent int
	}{
		"confirmed earlier": {hosts: confirmed, prompts: 1, sent: 3},
		"new hosts":         {hosts: fresh, agrees: true, questions: 1, prompts: 1, sent: 2},
		"declined":          {hosts: fresh, questions: 1},
		"a new pin":         {hosts: []Host{{"mo@a:22", "X"}}, questions: 1},
		"a new link":        {hosts: []Host{{"mo@x:22", "A"}, confirmed[1]}, questions: 1, prompts: 1, sent: 1},
		"a wrong password":  {hosts: confirmed, wrong: true, prompts: 1, sent: 1},
		"in the background": {hosts: slices.Concat(confirmed, fresh), agrees: true, quiet: true},
	} {
		t.Run(name, func(t *testing.T) {
			env := map[string]string{"HOME": t.TempDir()}
			dirs := localstate.DirsOf(func(name string) string { return env[name] })
			ctx := t.Context()
			answerAll(ctx, &PasswordKeeper{Prompter: &fakePerson{agrees: true}, Dirs: dirs}, confirmed, false)
			if c.quiet {
				ctx = WithoutPrompts(ctx)
			}

			person := &fakePerson{agrees: c.agrees}
			sent := answerAll(ctx, &PasswordKeeper{Prompter: person, Dirs: dirs}, c.hosts, c.wrong)
			if sent != c.sent || person.questions != c.questions || person.prompts != c.prompts {
				t.Errorf("%d hosts have got the password after %+v", sent, *person)
			}
		})
	}
}

// answerAll lets the hosts ask at once, and returns how many have got the password.
func answerAll(ctx context.Context, k *PasswordKeeper, hosts []Host, wrong bool) int {
	var sent atomic.Int32
	try := func(*wire.SudoPassword) error {
		sent.Add(1)
		if wrong {
			return fault.New(fault.Unreachable, wire.CodeSudoWrongPassword, "wrong")
		}
		return nil
	}

	var asking sync.WaitGroup
	for _, host := range hosts {
		asking.Go(func() {
			k.Authenticate(ctx, Request{Host: host, AllHosts: func() []Host { return slices.Clone(hosts) }, TryPassword: try})
		})
	}

	asking.Wait()
	return int(sent.Load())
}

// typist knows the password of each host: one letter, at the index that is the host's login. A space is Enter.
type typist struct {
	fakePerson
	types string
}

func (p *typist) Password(_ context.Context, prompt string) ([]byte, error) {
	p.prompts++
	letter := p.types[prompt[len("sudo password for ")]-'0']
	return bytes.TrimSuffix([]byte{letter}, []byte(" ")), nil
}

func TestHostsWithOtherPasswords(t *testing.T) {
	type command struct {
		passwords, types string
		prompts          int
		refusals         string // for each host
		failed           int
	}

	for name, commands := range map[string][]command{
		"one differs":             {{"aab", "aab", 2, "001", 0}, {"aab", "aab", 2, "000", 0}},
		"the first differs":       {{"abbbb", "ab   ", 5, "01111", 0}, {"abbbb", "abbbb", 2, "00000", 0}},
		"a third password":        {{"abbc", "abbc", 4, "0111", 0}, {"abbc", "abbc", 3, "0000", 0}},
		"a typing error":          {{"aba", "axa", 2, "020", 1}, {"aba", "aba", 2, "000", 0}},
		"askpass with one answer": {{"ab", "aa", 2, "01", 1}},
		"the first refuses":       {{"baa", "aaa", 1, "100", 3}, {"baa", "aaa", 2, "100", 3}, {"baa", "baa", 2, "000", 0}},
		"the first is mistyped":   {{"aa", "xa", 1, "10", 2}, {"aa", "aa", 2, "00", 0}, {"aa", "aa", 1, "00", 0}},
		"equal again":             {{"ab", "ab", 2, "01", 0}, {"cc", "cc", 2, "00", 0}, {"cc", "cc", 1, "00", 0}},
	} {
		env := map[string]string{"HOME": t.TempDir()}
		for n, want := range commands {
			person := &typist{types: want.types}
			k := &PasswordKeeper{Prompter: person, ApproveAllHosts: true, Dirs: localstate.DirsOf(func(name string) string { return env[name] })}
			got := command{passwords: want.passwords, types: want.types}
			for i, right := range want.passwords {
				refusals := 0
				try := func(p *wire.SudoPassword) error {
					if string(p.Text) == string(right) {
						return nil
					}
					refusals++
					return fault.New(fault.Unreachable, wire.CodeSudoWrongPassword, "wrong")
				}
				if k.Authenticate(t.Context(), Request{Host: Host{strconv.Itoa(i), "key"}, AllHosts: func() []Host { return nil }, TryPassword: try}) != nil {
					got.failed++
				}

				got.refusals += strconv.Itoa(refusals)
			}

			got.prompts = person.prompts
			if got != want {
				t.Errorf("%s, command %d: got %+v, want %+v", name, n+1, got, want)
			}
		}
	}
}
