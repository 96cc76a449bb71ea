package command

import (
	"os"
	"strings"
	"testing"
)

func TestHelpToFullDiskFails(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer full.Close()
	var said strings.Builder
	if exit := (&App{Name: "x", Commands: []*Command{{Name: "y"}}}).Main([]string{"x", "help"}, IO{Stdout: full, Stderr: &said}); exit != 1 || !strings.Contains(said.String(), "no space") {
		t.Errorf("exit %d: %s", exit, &said)
	}
}
