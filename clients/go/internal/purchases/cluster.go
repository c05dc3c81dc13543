package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"qiang/v2"
)

const (
	startTimeout = time.Minute
	startPoll    = 250 * time.Millisecond
	// tick is the unit of the CPU times in /proc.
	tick = 10 * time.Millisecond
)

// nodes is the layout of docs/operations/production.md, with a loopback address for each machine.
var nodes = []struct{ dc, host string }{{"a", "127.0.0.11"}, {"a", "127.0.0.12"}, {"b", "127.0.0.13"}, {"b", "127.0.0.14"}}

// cluster runs the files of `qiang init` on this machine. Only their paths and addresses change.
type cluster struct {
	binary, folder string
	urls           []string
	// processes has the nodes, and then the archiver.
	processes []*exec.Cmd
}

// path locates a file that `qiang init` has written.
func (c *cluster) path(names ...string) string {
	return filepath.Join(c.folder, "cluster", filepath.Join(names...))
}

// start returns when `qiang check` passes. The caller must call stop, also after an error.
func (c *cluster) start(ctx context.Context) error {
	arguments := []string{"init", c.path()}
	for _, node := range nodes {
		arguments = append(arguments, "--node", node.dc+"="+node.host)
	}
	if output, err := c.command(ctx, arguments...).CombinedOutput(); err != nil {
		return fmt.Errorf("qiang init failed: %w\n%s", err, output)
	}
	httpPort, peerPort, err := freePorts()
	if err != nil {
		return err
	}
	for _, node := range nodes {
		c.urls = append(c.urls, "https://"+node.host+httpPort)
		file := c.path(node.host, "node.toml")
		settings, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		local := strings.NewReplacer("/etc/qiang", c.path(node.host), "/var/lib/qiang", filepath.Join(c.folder, node.host),
			"0.0.0.0", node.host, ":7400", httpPort, ":7500", peerPort)
		if err := os.WriteFile(file, []byte(local.Replace(string(settings))), 0o600); err != nil {
			return err
		}
		if err := c.spawn(c.command(ctx, "serve", "--config", file)); err != nil {
			return err
		}
	}
	token := c.path(nodes[len(nodes)-1].host, "archive.token")
	if err := c.spawn(c.commandWithToken(ctx, token, "archive", filepath.Join(c.folder, "archive"))); err != nil {
		return err
	}
	for deadline := time.Now().Add(startTimeout); ; time.Sleep(startPoll) {
		err := c.runAsAdmin(ctx, "check")
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		if time.Now().After(deadline) {
			logs, _ := os.ReadFile(filepath.Join(c.folder, "log"))
			return fmt.Errorf("%sthe cluster is not ready: %w", logs, err)
		}
	}
}

// freePorts returns two ports, each with its colon.
func freePorts() (http, peer string, _ error) {
	var ports [2]string
	for i := range ports {
		listener, err := net.Listen("tcp", nodes[0].host+":0")
		if err != nil {
			return "", "", err
		}
		defer listener.Close()
		ports[i] = strings.TrimPrefix(listener.Addr().String(), nodes[0].host)
	}
	return ports[0], ports[1], nil
}

// command drops the caller's QIANG_ variables, which would override the settings.
func (c *cluster) command(ctx context.Context, arguments ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, c.binary, arguments...)
	command.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "QIANG_") })
	return command
}

func (c *cluster) commandWithToken(ctx context.Context, tokenFile string, arguments ...string) *exec.Cmd {
	access := []string{"--server", strings.Join(c.urls, ","), "--ca", c.path("authority.pem"), "--token", "@" + tokenFile}
	return c.command(ctx, append(arguments, access...)...)
}

func (c *cluster) runAsAdmin(ctx context.Context, arguments ...string) error {
	if output, err := c.commandWithToken(ctx, c.path("admin.token"), arguments...).CombinedOutput(); err != nil {
		return fmt.Errorf("qiang %s failed: %w\n%s", strings.Join(arguments, " "), err, output)
	}
	return nil
}

func (c *cluster) spawn(command *exec.Cmd) error {
	logs, err := os.OpenFile(filepath.Join(c.folder, "log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer logs.Close()
	command.Stdout, command.Stderr = logs, logs
	if err := command.Start(); err != nil {
		return err
	}
	c.processes = append(c.processes, command)
	return nil
}

func (c *cluster) stop() {
	for _, command := range c.processes {
		// Both fail for a process that was killed or has ended, which is the aim.
		_ = command.Process.Kill()
		_ = command.Wait()
	}
}

// client has the library's default settings.
func (c *cluster) client(tokenFile string) (*qiang.Client, error) {
	token, errToken := os.ReadFile(c.path(tokenFile))
	authority, errAuthority := os.ReadFile(c.path("authority.pem"))
	if err := errors.Join(errToken, errAuthority); err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(authority)
	return qiang.NewClient(qiang.Config{Nodes: c.urls, Token: strings.TrimSpace(string(token)), TLS: &tls.Config{RootCAs: pool}})
}

type cpuTimes struct{ nodes, archiver, client time.Duration }

// cpuTimes returns the user and system time so far, of all threads.
func (c *cluster) cpuTimes() (times cpuTimes, err error) {
	of := func(pid int) time.Duration {
		used, failure := cpuTime(pid)
		err = errors.Join(err, failure)
		return used
	}
	for _, node := range c.processes[:len(nodes)] {
		times.nodes += of(node.Process.Pid)
	}
	times.archiver, times.client = of(c.processes[len(nodes)].Process.Pid), of(os.Getpid())
	return times, err
}

func cpuTime(pid int) (time.Duration, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	// The fields after the program's name, which may contain spaces.
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	var user, system time.Duration
	_, err = fmt.Sscan(fields[11]+" "+fields[12], &user, &system)
	return (user + system) * tick, err
}
