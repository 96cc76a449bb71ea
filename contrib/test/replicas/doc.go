// Package replicas tests a plane of three planed processes, with a real PostgreSQL and a load balancer without
// session affinity. It contains only tests.
package replicas
