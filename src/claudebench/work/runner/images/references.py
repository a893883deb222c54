"""Finds the paths and URLs of images in a task's text."""

from __future__ import annotations

import re
from html import unescape
from urllib.parse import unquote

IMAGE = re.compile(
    r"""
      !\[ [^\[\]\n]{0,500}+ \]\( <?+ (?P<markdown>[^<>()"\n]{1,2000}+)
    | <img\b [^<>]{0,1000}? \ssrc=["']?+ (?P<html>[^\s"'<>]{1,2000}+)
    | (?P<url> \bhttps?://[^\s<>()"'`?]{1,1000}?SUFFIX (?:\?[^\s<>()"'`]{1,1000}+)? )
    | (?P<quote>["'`]) (?P<quoted> ~?/[^\n"'`]{1,500}?SUFFIX ) (?P=quote)
    | (?<![^\s("'`@]) (?<!\\[ ]) (?P<path>
        (?:\\[ ]|[^\s<>()"'`@*]){1,500}?                # a terminal escapes the spaces of a dropped file
        (?:(?<=/)Screen[\w\ \u202f.-]{1,60}?)? SUFFIX   # a screenshot's name has spaces
      )
    """.replace("SUFFIX", r"\.(?:png|jpe?g|gif|webp)(?![\w/-]|\.\w)"),
    re.IGNORECASE | re.VERBOSE,
)


def find_images(text: str) -> dict[str, bool]:
    """Return the images' paths and URLs in the text's order, each with whether the text surely means an image.

    A relative path in a sentence can also be a file that the agent is to create.
    """
    images: dict[str, bool] = {}
    for match in IMAGE.finditer(text):
        if match["markdown"] or match["html"]:
            source = (match["markdown"] or unescape(match["html"])).strip()
            images[source if is_url(source) else unquote(source).removeprefix("file://")] = True
        else:
            source = match["url"] or match["quoted"] or match["path"].replace("\\ ", " ").removeprefix("file://")
            images[source] = images.get(source) or is_url(source) or source.startswith(("/", "~/"))
    return images


def is_url(source: str) -> bool:
    """Return whether an image's source is on the web."""
    return source.lower().startswith(("http://", "https://"))
