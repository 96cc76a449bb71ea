package agent

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestIsAnsweredOnce(t *testing.T) { // R16
	synctest.Test(t, func(t *testing.T) {
		w, answered := newAnswerer(), []int64{}
		go w.run(t.Context(), func(r request) {
			answered = append(answered, r.at.Unix())
			w.echo.Store(&r.at)
		})
		for _, at := range []int64{1, 1, 2} {
			w.offer(new(time.Unix(at, 0)), 0)
			synctest.Wait()
		}
		if !slices.Equal(answered, []int64{1, 2}) {
			t.Errorf("answered %v", answered)
		}
	})
}
