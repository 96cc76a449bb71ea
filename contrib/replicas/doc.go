// Package replicas tests a plane of three planed processes, with a real PostgreSQL and a balancer that
// pins nothing. It contains only tests.
package replicas
