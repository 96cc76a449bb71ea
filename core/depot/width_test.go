package depot

import (
	"testing"
	"time"
)

func TestTrialLeavesFullLinkToNeighbours(t *testing.T) {
	const far = 100 * time.Millisecond
	fixed := func(mbit int) func(int) int { return func(int) int { return mbit * 1e6 / 8 } }
	besideNeighbour := func(width int) int { return 10e6 / 8 * width / (width + 1) }
	lossy := func(width int) int { return width * 2e6 / 8 }

	for _, c := range []struct {
		name             string
		shortest, recent time.Duration
		rate             func(width int) int // in bytes per second
		after            time.Duration
		want             int
	}{
		{"fast and full", far, 2 * far, fixed(200), time.Minute, 4},
		{"slow and full", far, 2 * far, fixed(10), 3 * time.Second, 1},
		{"a policer", far, far, fixed(10), time.Minute, 1},
		{"a policer with a neighbour", far, far, besideNeighbour, time.Minute, 1},
		{"random loss", far, far, lossy, time.Minute, MaxWidth},
		{"slow behind a nearby proxy", time.Millisecond, time.Millisecond, lossy, 3 * time.Second, 1},
		{"unknown round trips", 0, 0, lossy, 3 * time.Second, 1},
		{"the slow start of a satellite link", 6 * far, 6 * far, fixed(1), 10 * time.Second, 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			trial := widthTrial{width: 4}
			sample := linkSample{at: time.Unix(1, 0), shortestTrip: c.shortest, recentTrip: c.recent}
			for range c.after / sampleInterval {
				sample.at = sample.at.Add(sampleInterval)
				sample.bytes += int64(c.rate(trial.width)) / int64(time.Second/sampleInterval)
				trial.observe(sample, trial.width)
			}

			if trial.width != c.want {
				t.Errorf("got the width %d, want %d", trial.width, c.want)
			}
		})
	}
}

func TestShortArchiveNarrowsBehindPolicer(t *testing.T) {
	const pieces, trip = 4, 100 * time.Millisecond
	for name, rateOfSecond := range map[string][]int64{"steady": {1e5}, "bursty": {1e5, 1e5, 1e5, 1e5, 1e5, 1e5, 2e5}} {
		t.Run(name, func(t *testing.T) {
			trial := widthTrial{width: initialWidth(pieces)}
			sample := linkSample{at: time.Unix(0, 1), shortestTrip: trip, recentTrip: trip}
			for range 9 * time.Second / sampleInterval {
				sample.at = sample.at.Add(sampleInterval)
				sample.bytes += rateOfSecond[int(sample.at.Unix())%len(rateOfSecond)] / int64(time.Second/sampleInterval)
				trial.observe(sample, min(trial.width, pieces))
			}

			if trial.width != 1 {
				t.Errorf("got the width %d, want 1", trial.width)
			}
		})
	}
}
