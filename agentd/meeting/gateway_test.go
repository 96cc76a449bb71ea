package meeting

import (
	"errors"
	"os"
	"testing"
)

func TestRootsPathLosesDirectoriesOfOthers(t *testing.T) {
	open := t.TempDir()
	if err := errors.Join(os.Chmod(open, 0o777), os.Symlink("/usr/bin", open+"/link")); err != nil {
		t.Fatal(err)
	}
	if got := safePath(".:"+open+":"+open+"/link::/missing:/usr/bin", "/sbin"); got != "/usr/bin:/sbin" {
		t.Errorf("PATH is %s", got)
	}
}
