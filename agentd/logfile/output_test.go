package logfile

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyServiceLogIsLimited(t *testing.T) {
	dir := t.TempDir()
	serviceLog := filepath.Join(dir, "service.log")
	for _, c := range []struct {
		path string
		flag int
		want int64
	}{
		{serviceLog, os.O_APPEND, MaxSize / 2},
		{serviceLog, 0, MaxSize / 2},
		{filepath.Join(dir, "mine.log"), os.O_APPEND, 5 * MaxSize / 2},
	} {
		f, err := os.OpenFile(c.path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC|c.flag, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()

		w := TruncatingWriter(f, serviceLog)
		for range 5 {
			if _, err := w.Write(make([]byte, MaxSize/2)); err != nil {
				t.Fatal(err)
			}
		}

		if info, err := f.Stat(); err != nil || info.Size() != c.want {
			t.Errorf("%+v: got %v, %v", c, info, err)
		}
	}
}
