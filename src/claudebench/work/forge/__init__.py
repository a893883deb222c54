"""Issues and pull requests on a forge: a site that hosts a repository, such as GitHub or Gitea."""
