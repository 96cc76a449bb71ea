package command

import (
	"context"
	"os"
	"strings"
	"testing"
)

func TestOutputToFullDiskFails(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer full.Close()

	unchecked := func(_ context.Context, c *Call) error { c.Stdout.Println("text"); return nil }
	for _, word := range []string{"help", "y"} {
		var said strings.Builder
		if exit := (&App{Name: "x", Commands: []*Command{{Name: "y", Run: unchecked}}}).Main([]string{"x", word},
			IO{Stdout: full, Stderr: &said}); exit != 1 || !strings.Contains(said.String(), "no space") {
			t.Errorf("exit %d: %s", exit, &said)
		}
	}
}
