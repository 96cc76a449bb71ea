package reverse

import (
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/port"
)

func TestSocketCannotBeReplacedByOtherAccounts(t *testing.T) { // R33
	for mode, want := range map[os.FileMode]bool{0o755: true, 0o777 | os.ModeSticky: true, 0o777: false} {
		dir := port.SocketDir(t)
		if err := os.Chmod(dir, mode); err != nil {
			t.Fatal(err)
		}
		l, err := listen(dir + "/s")
		if err == nil {
			l.Close()
		}
		if (err == nil) != want {
			t.Errorf("mode %v: got %v, want allowed %t", mode, err, want)
		}
	}
}
