package hostshell

import (
	"errors"
	"os"
	"testing"

	"fleet.example/fleet/plugins/sdk"
)

func TestUnconfirmedHostRunsOnlyDeclaredProbes(t *testing.T) { // R2
	h := NewPluginHost(Local{}, new(Facts))
	h.AllowsCommand = func(argv []string) bool { return argv[0] == "true" }
	for name, c := range map[string]sdk.Command{
		"declared":   {Argv: []string{"true"}},
		"undeclared": {Argv: []string{"false"}},
		"as root":    {Argv: []string{"true"}, AsRoot: true},
		"with input": {Argv: []string{"true"}, Stdin: []byte("x")},
	} {
		if _, err := h.Run(t.Context(), c); errors.Is(err, sdk.ErrDenied) == (name == "declared") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestStatfsFindsInodeColumns(t *testing.T) {
	for system, inodes := range map[string]string{
		"Linux": "/dev/sda2 5000000100 100 5000000000 1% /my disk",
		"macOS": "/dev/disk3s5 2000 800 1200 40% 100 5000000000 0% /my disk",
	} {
		t.Run(system, func(t *testing.T) {
			dir := t.TempDir()
			df := "#!/bin/sh\necho Filesystem\n[ $1 = -Pi ] && echo '" + inodes + "' || echo '/dev/disk 1000 400 600 40% /my disk'\n"
			if err := os.WriteFile(dir+"/df", []byte(df), 0o700); err != nil {
				t.Fatal(err)
			}
			t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

			want := sdk.FSStat{BytesTotal: 1000 << 10, BytesFree: 600 << 10, FilesTotal: 5000000100, FilesFree: 5000000000}
			if got, err := NewPluginHost(Local{}, new(Facts)).Statfs(t.Context(), dir); got != want {
				t.Errorf("got %+v and %v, want %+v", got, err, want)
			}
		})
	}
}
