"""Lets map take texts and images, which a library prepares for its model and whose results it finishes."""
