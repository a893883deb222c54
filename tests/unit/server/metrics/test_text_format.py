"""Unit tests of the text format of Prometheus, read with the parser of its Python client."""

from __future__ import annotations

import pytest
from prometheus_client.parser import text_string_to_metric_families

from claudebench.core.telemetry.histogram import Histogram
from claudebench.server.metrics import catalogue
from claudebench.server.metrics.prometheus import BUCKETS_US, MetricSamples


def test_values_and_labels_survive() -> None:
    """A parser returns the value, and the labels with quotes, backslashes and line breaks."""
    samples = MetricSamples()
    label = 'a "b" \\ c\nd'
    samples.add(catalogue.QUEUE_TASKS, 7, label)
    families = {each.name: each for each in text_string_to_metric_families(samples.text())}

    assert len(families) == len(catalogue.CATALOGUE)
    (found,) = families[catalogue.QUEUE_TASKS.name].samples
    assert (found.value, found.labels) == (7, {"roles": label})


def test_buckets_of_a_histogram_are_cumulative() -> None:
    """Each bucket counts the durations below its edge, and the last one all of them."""
    samples = MetricSamples()
    histogram = Histogram()
    for edge_us in BUCKETS_US:
        histogram.record(edge_us - 1)
    histogram.record(2**30)
    samples.add_histogram(catalogue.SCRIPT_DURATION, histogram, "tasks.claim")
    samples.add_histogram(catalogue.EVENT_LOOP_LAG, histogram)
    families = {each.name: each.samples for each in text_string_to_metric_families(samples.text())}

    for metric in (catalogue.SCRIPT_DURATION, catalogue.EVENT_LOOP_LAG):
        values = {each.labels.get("le", each.name): each.value for each in families[metric.name]}
        assert list(values.values())[:-2] == [*range(1, len(BUCKETS_US) + 1), len(BUCKETS_US) + 1]
        assert values[f"{metric.name}_count"] == histogram.count
        assert values["0.001024"] == 2


def test_labels_must_match_the_declaration() -> None:
    """A value with other labels than declared is an error."""
    with pytest.raises(ValueError, match="claudebench_tasks has the labels"):
        MetricSamples().add(catalogue.TASKS, 1)
