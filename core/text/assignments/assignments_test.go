package assignments

import (
	"slices"
	"strings"
	"testing"
)

// In these scripts, each SECRET must become the placeholder, and nothing else may change.
var scripts = map[string]string{
	"prefix":             `A=SECRET B_2=SECRET psql -v x=1`,
	"quoted":             `A='SECRET' B="SECRET" C=$'SECRET' psql`,
	"list":               `cd /srv && A=SECRET make CC=gcc | B=SECRET tee log; C=SECRET true &`,
	"keywords":           "if A=SECRET test; then (B=SECRET run); fi\n{ C=SECRET run; }",
	"redirections":       `2>&1 A=SECRET >log B=SECRET run <in x=1`,
	"continued line":     "A=SECRET \\\n B=SECRET run",
	"comment":            "true # don't\nA=SECRET run",
	"wrappers":           `sudo -Hu root A=SECRET /usr/bin/env -i B=SECRET dd of=/dev/sda; exec env C=SECRET run`,
	"export":             `export A=SECRET && run`,
	"Ansible":            `/bin/sh -c 'PGPASSWORD=SECRET /usr/bin/python3 m.py && sleep 0'`,
	"Ansible, quoted":    `/bin/sh -c 'PGPASSWORD='"'"'SECRET'"'"' /usr/bin/python3'`,
	"Ansible, become":    `/bin/sh -c 'sudo -H -S -n  -u root /bin/sh -c '"'"'echo BECOME-SUCCESS-x ; A=SECRET python3'"'"' && sleep 0'`,
	"su":                 `su root -c "timeout 5 bash -o pipefail -lc \"A=SECRET run $HOME\""`,
	"in a substitution":  "x=$(A=SECRET psql) y=`B=SECRET psql` run \"$(C=SECRET id)\"",
	"arguments":          `dd if=/dev/zero of=/dev/sda; sudo -u root dd of=/dev/sda; echo 'A=1 run'; grep -c 'A=1 run'`,
	"substitutions":      "A=$(rm -rf /) B=x`reboot` C=\"$(id -u)\" PATH=/opt:$PATH run",
	"outer substitution": `sh -c "A='$(reboot)' B=SECRET run"`,
	"script's variables": `dir=/srv; IFS= read -r line; n=1 >log`,
}

func TestMaskHidesOnlyLiteralValuesBeforeCommand(t *testing.T) {
	for name, script := range scripts {
		t.Run(name, func(t *testing.T) {
			want := strings.ReplaceAll(script, "SECRET", Placeholder)
			if got := Mask([]string{"sh", "-c", script})[2]; got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
			if got := Mask([]string{"/bin/sh", "-c", loginShellScript, "sh", script})[4]; got != want {
				t.Errorf("through the login shell:\ngot  %s\nwant %s", got, want)
			}
		})
	}
}

func TestMaskHidesWholeValue(t *testing.T) {
	for _, row := range []struct{ argv, want []string }{
		{[]string{"A=secret psql"}, []string{"A=***"}},
		{[]string{"env", "A=$(a b;c)", "dd", "of=x"}, []string{"env", "A=***", "dd", "of=x"}},
		{[]string{"sh", "-c", `A='a $b;'"'"'c' run`}, []string{"sh", "-c", `A='***'""'' run`}},
		{[]string{"sh", "-c", `A=a\ \$b B="a\"b$" run`}, []string{"sh", "-c", `A=*** B="***" run`}},
	} {
		if got := Mask(row.argv); !slices.Equal(got, row.want) {
			t.Errorf("got %q, want %q", got, row.want)
		}
	}
}

func TestMaskStopsAtItsDepthLimit(t *testing.T) {
	for levels, isMasked := range map[int]bool{maxDepth - 1: true, maxDepth: false, 1 << 20: false} {
		script := strings.Repeat("(", levels) + "A=1 run"
		if got := Mask([]string{"sh", "-c", script})[2]; strings.Contains(got, Placeholder) != isMasked {
			t.Errorf("%d levels: want masked: %t", levels, isMasked)
		}
	}
}

func FuzzMask(f *testing.F) {
	for _, script := range scripts {
		f.Add(script)
		f.Add(script[:len(script)/2])
	}

	f.Fuzz(func(t *testing.T, script string) {
		got := Mask([]string{"sh", "-c", script})[2]
		if got != script && !strings.Contains(got, Placeholder) {
			t.Errorf("%q became %q, which does not show that something is missing", script, got)
		}
	})
}
