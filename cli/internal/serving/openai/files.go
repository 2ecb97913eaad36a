package openai

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"idlemesh/cli/internal/serving/internal/batch"
	"idlemesh/cli/internal/serving/web"
)

func (b *Batches) upload(w http.ResponseWriter, r *http.Request) error {
	body := newLargeBody(w, r, batch.MaxFileBytes)
	r.Body = body
	f, err := b.store.Upload(web.KeyOf(r).ID, func(to io.Writer) (name string, _ time.Duration, _ error) {
		u := upload{Values: url.Values{}}
		err := body.finish(u.readParts(r, func(filename string, content io.Reader) error {
			if name != "" {
				return invalid("file", "only one file is allowed")
			}
			name = fmt.Sprintf("%.255s", cmp.Or(filename, "input.jsonl"))
			_, err := io.Copy(to, content)
			return err
		}))
		err = cmp.Or(err, b.cfg.API.refuseUnused(unusedValues(u.Values, "purpose", "expires_after[seconds]")))
		seconds, badNumber := strconv.Atoi(cmp.Or(u.Get("expires_after[seconds]"), "0"))
		switch {
		case err != nil:
		case name == "":
			err = invalid("file", "a file is required")
		case u.Get("purpose") != "batch":
			err = invalid("purpose", "only batch is supported")
		case badNumber != nil:
			err = invalid("expires_after", "the seconds must be a whole number")
		}
		keep, badRange := retention("expires_after", seconds)
		return name, keep, cmp.Or(err, badRange)
	})
	return reply(w, describeFile(f), err)
}

func describeFile(f batch.File) object {
	return object{
		"id": f.ID, "object": "file", "filename": f.Name, "purpose": f.Purpose, "bytes": f.Bytes, "status": "processed",
		"created_at": f.Created, "expires_at": f.Expires,
	}
}

func (b *Batches) file(w http.ResponseWriter, r *http.Request) error {
	f, err := b.store.File(web.KeyOf(r).ID, r.PathValue("id"))
	return reply(w, describeFile(f), err)
}

func (b *Batches) listFiles(w http.ResponseWriter, r *http.Request) error {
	owner, query := web.KeyOf(r).ID, r.URL.Query()
	files := slices.DeleteFunc(b.store.Files(owner), func(f batch.File) bool {
		return query.Get("purpose") != "" && query.Get("purpose") != f.Purpose
	})
	// A client that deletes files while it lists them continues after one that is gone. The page starts after the
	// cursor, so the placeholder is never shown.
	if after := query.Get("after"); after != "" {
		cursor, ok := b.store.Cursor(owner, after)
		if i, found := slices.BinarySearchFunc(files, cursor, batch.NewestFirst); ok && !found {
			files = slices.Insert(files, i, cursor)
		}
	}
	var all []object
	for _, f := range files {
		all = append(all, describeFile(f))
	}
	if query.Get("order") == "asc" {
		slices.Reverse(all)
	}
	return replyWithPage(w, r, all, 10_000)
}

func (b *Batches) content(w http.ResponseWriter, r *http.Request) error {
	f, err := b.store.Content(web.KeyOf(r).ID, r.PathValue("id"))
	if err != nil {
		return err
	}
	defer f.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(w, r, "", time.Time{}, f)
	return nil
}

func (b *Batches) deleteFile(w http.ResponseWriter, r *http.Request) error {
	id := r.PathValue("id")
	return reply(w, object{"id": id, "object": "file", "deleted": true}, b.store.Delete(web.KeyOf(r).ID, id))
}
