// Package web keeps an old import path working.
//
// Deprecated: Use [idlemesh/mesh/serving/web].
package web

import (
	"net/http"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/httpflags"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/serving/apikey"
	"idlemesh/mesh/serving/web"
)

const (
	Keyed  = web.Keyed
	Owner  = web.Owner
	Public = web.Public
)

type (
	Access = web.Access
	Config = web.Config
	Error  = web.Error
	Events = web.Events
	Server = web.Server
)

func File(mediaType string, content []byte) http.HandlerFunc { return web.File(mediaType, content) }

func Flags(what string, addr string) []cli.Flag { return httpflags.Flags(what, addr) }

func JSON(w http.ResponseWriter, status int, v any) { web.JSON(w, status, v) }

func KeyOf(r *http.Request) apikey.Key { return web.KeyOf(r) }

func Listen(addr string, c web.Config) (*web.Server, error) { return web.Listen(addr, c) }

func NewEvents(w http.ResponseWriter) *web.Events { return web.NewEvents(w) }

func Open(c *cli.Context, cfg web.Config) (*web.Server, error) { return httpflags.Open(c, cfg) }

func Refuse(w http.ResponseWriter, r *http.Request, e *web.Error) { web.Refuse(w, r, e) }

func Token(key identity.Key) string { return web.Token(key) }
